using System.Reflection;
using System.Reflection.Metadata;

namespace References;

// What would make the runtime throw MissingMemberException or TypeLoadException.
internal sealed class Faults(Libraries libraries)
{
    public IEnumerable<string> Of(MetadataReader assembly) =>
    [
        .. MissingTypes(assembly),
        .. MissingMembers(assembly),
        .. assembly.TypeDefinitions.SelectMany(handle => BrokenInheritance(new(assembly, handle))),
    ];

    private IEnumerable<string> MissingTypes(MetadataReader assembly) => assembly.TypeReferences
        .Select(handle => Names.Of(assembly, handle)!).Where(name => !libraries.Named(name).Any())
        .Select(name => $"the type {name} is missing");

    private IEnumerable<string> MissingMembers(MetadataReader assembly)
    {
        foreach (var reference in assembly.MemberReferences.Select(assembly.GetMemberReference))
        {
            if (Names.Of(assembly, reference.Parent) is not { } owner || !libraries.Named(owner).Any())
                continue;   // an array, or a missing type
            var name = assembly.GetString(reference.Name);
            var signature = reference.GetKind() == MemberReferenceKind.Field
                ? reference.DecodeFieldSignature(Names.Provider, null)
                : Names.Of(reference.DecodeMethodSignature(Names.Provider, null));
            var candidates = libraries.Named(owner);
            if (name != ".ctor")
                candidates = candidates.Concat(candidates.SelectMany(libraries.BasesOf));
            if (!candidates.Any(type => Offers(type, name, signature)))
                yield return $"{owner}.{name} is missing: {signature}";
        }
    }

    private bool Offers(DefinedType type, string name, string signature) => type.Methods.Concat(type.Fields).Any(member =>
        member.Name == name && member.Signature == signature
        && ((member.Attributes & MethodAttributes.MemberAccessMask) >= MethodAttributes.Family || libraries.IsFriend(type)));

    // An interface or a base class may have gained an abstract method, or lost a virtual one.
    private IEnumerable<string> BrokenInheritance(DefinedType type)
    {
        var bases = libraries.BasesOf(type).ToList();
        if (bases is [var parent, ..] && parent.Is(TypeAttributes.Sealed))
            yield return $"{type.Name} derives from a sealed class";

        var inherited = bases.SelectMany(each => each.Methods).ToList();
        var overrides = type.Methods.Where(method =>
            method.Attributes.HasFlag(MethodAttributes.Virtual) && !method.Attributes.HasFlag(MethodAttributes.NewSlot));
        foreach (var method in overrides)
            if (!inherited.Exists(each => each.Overload == method.Overload && each.Attributes.HasFlag(MethodAttributes.Virtual)))
                yield return $"{type.Name}.{method.Overload} overrides nothing";

        if (type.Is(TypeAttributes.Abstract))
            yield break;
        var interfaces = bases.Prepend(type).SelectMany(libraries.InterfacesOf);
        var methods = type.Methods.Concat(inherited).Concat(interfaces.SelectMany(each => each.Methods));
        foreach (var overloads in methods.GroupBy(method => method.Overload))
            if (overloads.All(method => method.Attributes.HasFlag(MethodAttributes.Abstract)))
                yield return $"{type.Name} does not implement {overloads.Key}";
    }
}
