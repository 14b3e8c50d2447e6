using System.Diagnostics;
using System.Reflection;
using System.Runtime.CompilerServices;
using Microsoft.CodeAnalysis;
using Microsoft.CodeAnalysis.CSharp;
using Microsoft.EntityFrameworkCore;
using Npgsql;

namespace Packages;

// The two methods of docs/sql/csharp.md, compiled without our packages, for the inbox of an Edition.
static class CSharpGuide
{
    // Those of "dotnet new console" that the methods need.
    const string ImplicitUsings = """
        global using System;
        global using System.IO;
        global using System.Linq;
        global using System.Threading;
        global using System.Threading.Tasks;
        """;

    static readonly Assembly Compiled = Compile();

    public delegate Task<bool> Once<TDatabase, TWork>(
        TDatabase database, string id, string consumer, TWork work, CancellationToken cancellation = default);

    public static Once<NpgsqlDataSource, Func<NpgsqlConnection, Task>> OnceAsync { get; } =
        MethodOf("Inbox").CreateDelegate<Once<NpgsqlDataSource, Func<NpgsqlConnection, Task>>>();

    public static Once<DbContext, Func<Task>> ContextOnceAsync { get; } =
        MethodOf("ContextInbox").CreateDelegate<Once<DbContext, Func<Task>>>();

    public static bool IsLostClaim(Exception? error) => error?.GetType() == Compiled.GetType("LostClaimException", throwOnError: true);

    static MethodInfo MethodOf(string type) => Compiled.GetType(type)!.GetMethod("OnceAsync")!;

    static string Example(string name, [CallerFilePath] string here = "")
    {
        var script = Path.Combine(Path.GetDirectoryName(here)!, "../../../test/support/example");
        using var perl = Process.Start(
            new ProcessStartInfo("perl", [script, "docs/sql/csharp.md", name]) { RedirectStandardOutput = true })!;
        return perl.StandardOutput.ReadToEnd().Replace("SELECT inbox.", $"SELECT {Edition.Quoted.Replace("\"", "\\\"")}.");
    }

    static Assembly Compile()
    {
        string[] sources = [ImplicitUsings, Example("once"), Example("context")];
        var libraries = ((string)AppContext.GetData("TRUSTED_PLATFORM_ASSEMBLIES")!).Split(Path.PathSeparator)
            .Where(path => Path.GetFileName(path).Split('.')[0] is "System" or "Microsoft" or "Npgsql");
        using var image = new MemoryStream();
        var result = CSharpCompilation.Create("CSharpGuide", sources.Select(source => CSharpSyntaxTree.ParseText(source)),
            libraries.Select(path => MetadataReference.CreateFromFile(path)),
            new(OutputKind.DynamicallyLinkedLibrary, nullableContextOptions: NullableContextOptions.Enable)).Emit(image);
        Assert.Empty(result.Diagnostics.Where(each => each.Severity >= DiagnosticSeverity.Warning && each.Location.IsInSource));
        return Assembly.Load(image.ToArray());
    }
}
