using System.Reflection;
using System.Reflection.Metadata;
using System.Reflection.PortableExecutable;

namespace References;

// A method or a field. Overload is its name and its number of parameters, which an implementation
// shares with a generic interface's method, although their signatures differ.
internal sealed record Member(string Name, string Signature, string Overload, MethodAttributes Attributes);

internal sealed record DefinedType(MetadataReader Reader, TypeDefinitionHandle Handle)
{
    private TypeDefinition Definition => Reader.GetTypeDefinition(Handle);

    public string Name => Names.Of(Reader, Handle)!;

    public string? Base => Names.Of(Reader, Definition.BaseType);

    public bool IsInternal => (Definition.Attributes & TypeAttributes.VisibilityMask) == TypeAttributes.NotPublic;

    public bool Is(TypeAttributes attributes) => Definition.Attributes.HasFlag(attributes);

    public IEnumerable<string> Interfaces => Definition.GetInterfaceImplementations()
        .Select(each => Names.Of(Reader, Reader.GetInterfaceImplementation(each).Interface)!);

    public IEnumerable<Member> Methods => Definition.GetMethods().Select(Reader.GetMethodDefinition).Select(method =>
    {
        var (name, signature) = (Reader.GetString(method.Name), method.DecodeSignature(Names.Provider, null));
        // An explicit implementation's name begins with that of its interface.
        return new Member(name, Names.Of(signature), $"{name.Split('.')[^1]}/{signature.ParameterTypes.Length}", method.Attributes);
    });

    // Fields and methods have the same codes for their accessibility.
    public IEnumerable<Member> Fields => Definition.GetFields().Select(Reader.GetFieldDefinition).Select(each =>
        new Member(Reader.GetString(each.Name), each.DecodeSignature(Names.Provider, null), "",
            (MethodAttributes)(each.Attributes & FieldAttributes.FieldAccessMask)));
}

// The types that the first assembly can use. Of two files with the same name, the earlier one counts.
internal sealed class Libraries
{
    private readonly ILookup<string, DefinedType> types;

    public Libraries(IEnumerable<string> paths)
    {
        var readers = paths.DistinctBy(Path.GetFileName).Select(path => new PEReader(File.OpenRead(path)))
            .Where(file => file.HasMetadata).Select(file => file.GetMetadataReader()).ToList();
        First = readers[0];
        types = readers.SelectMany(reader => reader.TypeDefinitions.Select(handle => new DefinedType(reader, handle)))
            .Where(type => !type.IsInternal || IsFriend(type)).ToLookup(type => type.Name);
    }

    public MetadataReader First { get; }

    // Several assemblies can each have a class of extension methods with the same name.
    public IEnumerable<DefinedType> Named(string name) => types[name];

    // The packages see each other's internal members.
    public bool IsFriend(DefinedType type) => type.Reader == First
        || type.Reader.GetString(type.Reader.GetAssemblyDefinition().Name).StartsWith("IdemInbox", StringComparison.Ordinal);

    public IEnumerable<DefinedType> BasesOf(DefinedType type) =>
        type.Base is { } name && Named(name).FirstOrDefault() is { } parent ? [parent, .. BasesOf(parent)] : [];

    public IEnumerable<DefinedType> InterfacesOf(DefinedType type) =>
        type.Interfaces.SelectMany(name => Named(name).Take(1)).SelectMany(each => InterfacesOf(each).Prepend(each)).Distinct();
}
