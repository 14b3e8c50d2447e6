using System.Reflection;
using System.Text.RegularExpressions;
using IdemInbox;
using Microsoft.AspNetCore.Builder;
using Microsoft.CodeAnalysis;
using Microsoft.CodeAnalysis.CSharp;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Infrastructure;
using Microsoft.EntityFrameworkCore.Storage;
using Microsoft.Extensions.DependencyInjection;
using Npgsql;
using static Packages.GuideTests;

namespace Packages;

// The service of docs/packages/dotnet.md, with the database and the two roles of docs/start/production.md.
sealed class GuideService : IAsyncDisposable
{
    const string Production = "docs/start/production.md", Owner = "idem_dotnet_shop", App = "idem_dotnet_app";

    // Those of "dotnet new web" and "dotnet new xunit" that the page needs.
    const string ImplicitUsings = """
        global using System;
        global using System.IO;
        global using System.Linq;
        global using System.Net.Http;
        global using System.Net.Http.Json;
        global using System.Threading;
        global using System.Threading.Tasks;
        global using Microsoft.AspNetCore.Builder;
        global using Microsoft.AspNetCore.Http;
        global using Microsoft.Extensions.Configuration;
        global using Microsoft.Extensions.DependencyInjection;
        global using Xunit;
        """;

    static readonly string Superuser = TestServer.Settings("idem_dotnet_guide");

    public static string Settings => As(App);

    public Assembly Program { get; private set; } = null!;

    WebApplication? app;

    public string Url => app!.Urls.Single();

    // Compiles the page's files after the given edit, and takes the steps under "The migration".
    public static async Task<GuideService> InstallAsync(InboxEdition edition, Func<string, string> edit)
    {
        var service = new GuideService { Program = Compile(source => edit(source).Replace("InboxEdition.Portable", $"InboxEdition.{edition}")) };
        await TestServer.CreateDatabaseAsync(Superuser);
        NpgsqlConnection.ClearAllPools();   // of the previous test's database
        await AskAsync($"DROP ROLE IF EXISTS {Owner}, {App}; CREATE ROLE {Owner}; CREATE ROLE {App}", Superuser);
        await AskAsync($"ALTER DATABASE idem_dotnet_guide OWNER TO {Owner}", Superuser);
        if (edition == InboxEdition.Extension)
            await AskAsync(Example("install", Production), Superuser);
        await service.MigrateAsync();
        await AskAsync(ForApp(Example("application", Production)), edition == InboxEdition.Extension ? Superuser : As(Owner));
        await AskAsync(ForApp(Example("grant")), As(Owner));
        return service;
    }

    // By default, as the service's role. Each row is a line.
    public static async Task<string> AskAsync(string sql, string? settings = null)
    {
        await using var connection = new NpgsqlConnection(settings ?? Settings);
        await connection.OpenAsync();
        await using var rows = await new NpgsqlCommand(sql, connection) { AllResultTypesAreUnknown = true }.ExecuteReaderAsync();
        var lines = new List<string>();
        while (await rows.ReadAsync())
            lines.Add(string.Join('|', Enumerable.Range(0, rows.FieldCount).Select(rows.GetValue)));
        return string.Join('\n', lines.Order(StringComparer.Ordinal));
    }

    public static Task AdministerAsync(string sql) => AskAsync(sql, Superuser);

    public async Task StartAsync(string provider)
    {
        app = Build(Settings, provider);
        await app.StartAsync();
    }

    public async ValueTask DisposeAsync()
    {
        if (app == null)
            return;
        await app.StopAsync();
        await app.DisposeAsync();
        app = null;
    }

    static string As(string role) => $"{Superuser};Options=-c role={role}";

    static string ForApp(string sql) => Regex.Replace(sql, @"\bapp\b", App);

    static Assembly Compile(Func<string, string> edit)
    {
        var migration = $$"""
            using IdemInbox;
            using Microsoft.EntityFrameworkCore.Migrations;
            [Microsoft.EntityFrameworkCore.Infrastructure.DbContext(typeof(Shop)), Migration("20260101000000_Install")]
            public class Install : Migration
            {
                protected override void Up(MigrationBuilder migrationBuilder) { {{Example("migration")}} }
            }
            """;
        string[] sources = [ImplicitUsings, edit(Example("host")).Replace("app.Run();", """AppContext.SetData("guide", app);"""),
            edit(Example("handler")), edit(Example("email")), edit(Example("test")), edit(migration)];
        var libraries = ((string)AppContext.GetData("TRUSTED_PLATFORM_ASSEMBLIES")!).Split(Path.PathSeparator)
            .Where(path => Path.GetFileName(path).Split('.')[0]
                is "System" or "netstandard" or "Microsoft" or "Npgsql" or "IdemInbox" or "RabbitMQ" or "xunit");
        using var image = new MemoryStream();
        var result = CSharpCompilation.Create("Guide", sources.Select(source => CSharpSyntaxTree.ParseText(source)),
                libraries.Select(path => MetadataReference.CreateFromFile(path)),
                new(OutputKind.ConsoleApplication, nullableContextOptions: NullableContextOptions.Enable))
            .Emit(image);
        Assert.Empty(result.Diagnostics.Where(each => each.Severity >= DiagnosticSeverity.Warning && each.Location.IsInSource));
        return Assembly.Load(image.ToArray());
    }

    WebApplication Build(string database, string provider)
    {
        string[] arguments = ["--urls=http://127.0.0.1:0", "--Logging:LogLevel:Default=None",
            $"--ConnectionStrings:Shop={database}", $"--AMQP_URL={TestQueue.Url}", $"--MAIL_URL={provider}"];
        Program.EntryPoint!.Invoke(null, [arguments]);
        return (WebApplication)AppContext.GetData("guide")!;
    }

    // Like dotnet-ef, this takes the context from a host that is never started.
    async Task MigrateAsync()
    {
        await using var host = Build(As(Owner), "");
        await using var scope = host.Services.CreateAsyncScope();
        var shop = (DbContext)scope.ServiceProvider.GetRequiredService(Program.GetType("Shop")!);
        await shop.GetService<IRelationalDatabaseCreator>().CreateTablesAsync();
        await shop.Database.MigrateAsync();
    }
}
