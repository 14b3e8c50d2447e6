// Compiles the programs of docs/packages/dotnet.md, and runs them against RabbitMQ and a mock email provider.
using System.Collections.Concurrent;
using System.Diagnostics;
using System.Net;
using System.Net.Http.Json;
using System.Reflection;
using System.Runtime.CompilerServices;
using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Http;
using Microsoft.CodeAnalysis;
using Microsoft.CodeAnalysis.CSharp;
using Microsoft.Extensions.Logging;

namespace Packages;

public class GuideTests(PortableEdition edition) : RunnerBase(edition)
{
    // Those of "dotnet new web" that the programs need.
    const string ImplicitUsings = """
        global using System;
        global using System.Net.Http;
        global using System.Net.Http.Json;
        global using System.Threading;
        global using System.Threading.Tasks;
        global using Microsoft.AspNetCore.Builder;
        global using Microsoft.AspNetCore.Http;
        global using Microsoft.Extensions.Configuration;
        global using Microsoft.Extensions.DependencyInjection;
        """;

    readonly ConcurrentQueue<string> calls = [];

    // Recipients, by idempotency key.
    readonly ConcurrentDictionary<string, string> emails = [];

    [Fact]
    public async Task The_first_consumer_parks_a_body_that_is_not_a_number_in_JSON()
    {
        await using var orders = await TestQueue.CreateAsync();
        await using var shipping = await TestQueue.CreateAsync();
        using var stopping = new CancellationTokenSource();
        AppContext.SetData("database", Server.Source);
        AppContext.SetData("stopping", stopping.Token);
        var program = Compile(Example("runner")
            .Replace("\"orders\"", $"\"{orders.Name}\"").Replace("\"shipping\"", $"\"{shipping.Name}\"")
            .Replace("Maintain = true }", """
                Maintain = true, Database = (NpgsqlDataSource)AppContext.GetData("database")! },
                (CancellationToken)AppContext.GetData("stopping")!
                """));
        var running = Task.Run(() => program([]));
        await ExpectBadBodiesParkedAsync(orders, orders.Name);
        await Wait.UntilAsync(async () => await shipping.CountAsync() is ( > 0, 0, 0));   // a duplicate may publish it again
        await stopping.CancelAsync();
        await running;
    }

    [Fact]
    public async Task The_consumer_in_a_host_parks_a_body_that_is_not_a_number()
    {
        await using var orders = await TestQueue.CreateAsync();
        var source = Example("host").Replace("\"orders\"", $"\"{orders.Name}\"").Replace("\"billing\"", $"\"{Name}\"");
        await using var app = await StartAsync([source], $"--AMQP_URL={TestQueue.Url}");
        await ExpectBadBodiesParkedAsync(orders, Name);
        await app.StopAsync();
    }

    [Fact]
    public async Task Each_email_goes_out_once_or_is_parked()
    {
        await CreateInvoicesAsync();
        await Ask("SELECT idem_register('billing'), idem_set_schedule('billing', '10 ms', '10 ms')");
        HttpClient.DefaultProxy = new WebProxy();
        await using var provider = await StartProviderAsync();
        var host = Example("host");
        var shop = host[..host.IndexOf("var builder", StringComparison.Ordinal)] + host[host.IndexOf("class Shop", StringComparison.Ordinal)..];
        await using var app = await StartAsync([Example("email"), shop], $"--MAIL_URL={provider.Urls.Single()}");

        string[] recipients = ["fine", "unavailable", "conflict", "unanswered", "rejected"];
        using var http = new HttpClient();
        foreach (var (id, email) in recipients.Concat(recipients).Select(email => (1 + Array.IndexOf(recipients, email), email)))
            (await http.PostAsJsonAsync($"{app.Urls.Single()}/events/e{id}", new { id, email })).EnsureSuccessStatusCode();
        await Until("SELECT count(*) = 1 FROM idem_outbox JOIN idem_consumer USING (consumer_id) WHERE name = 'billing'");
        await app.StopAsync();

        Assert.Equal(["conflict", "fine", "unanswered", "unavailable"], emails.Values.Order());
        Assert.Equal([1, 2, 2, 2, 1], recipients.Select(email => calls.Count(each => each == email)));
        Assert.Equal(5L, await Ask("SELECT count(*) FROM invoice"));
        Assert.Equal("parked InvalidMessageException: no such mailbox",
            await Ask("SELECT string_agg(state || ' ' || error, ', ') FROM idem_attention WHERE consumer = 'billing'"));
    }

    public static string Example(string name, [CallerFilePath] string here = "")
    {
        var script = Path.Combine(Path.GetDirectoryName(here)!, "../../../test/support/example");
        using var perl = Process.Start(
            new ProcessStartInfo("perl", [script, "docs/packages/dotnet.md", name]) { RedirectStandardOutput = true })!;
        return perl.StandardOutput.ReadToEnd();
    }

    // The recipient's name says how its first call fails.
    async Task<WebApplication> StartProviderAsync()
    {
        var builder = WebApplication.CreateSlimBuilder(["--urls=http://127.0.0.1:0"]);
        builder.Logging.ClearProviders();
        var provider = builder.Build();
        provider.MapPost("/", (Mail mail, HttpContext http) =>
        {
            var problem = calls.Contains(mail.To) && mail.To != "rejected" ? null : mail.To;
            calls.Enqueue(mail.To);
            if (problem is "unavailable" or "conflict" or "rejected")
                return Results.Text("no such mailbox", statusCode: problem switch { "unavailable" => 503, "conflict" => 409, _ => 422 });
            emails.TryAdd((string?)http.Request.Headers["Idempotency-Key"] ?? $"{Guid.NewGuid()}", mail.To);
            if (problem == "unanswered")
                http.Abort();
            return Results.Ok();
        });
        await provider.StartAsync();
        return provider;
    }

    Task<object?> CreateInvoicesAsync() => Ask("DROP TABLE IF EXISTS invoice; CREATE TABLE invoice (order_id int)");

    async Task ExpectBadBodiesParkedAsync(TestQueue orders, string consumer)
    {
        await CreateInvoicesAsync();
        string[] bad = ["not JSON", "", "null", "{\"id\":", "{}", "99999999999"];
        foreach (var body in bad.Append("42").Append("42"))
            await orders.PublishAsync($"order {body}", body);
        var letters = $"FROM idem_attention WHERE consumer = '{consumer}'";
        await Until($"SELECT count(*) = {bad.Length} {letters} AND error IS NOT NULL");
        await Until("SELECT count(*) > 0 FROM invoice");
        Assert.Equal("parked", await Ask($"SELECT string_agg(DISTINCT state, ', ') {letters}"));
        Assert.Equal("42", await Ask("SELECT string_agg(order_id::text, ' ') FROM invoice"));
    }

    // Returns the program's entry point.
    static Action<string[]> Compile(params string[] sources)
    {
        var libraries = ((string)AppContext.GetData("TRUSTED_PLATFORM_ASSEMBLIES")!).Split(Path.PathSeparator);
        using var image = new MemoryStream();
        var result = CSharpCompilation.Create("Guide", sources.Prepend(ImplicitUsings).Select(source => CSharpSyntaxTree.ParseText(source)),
            libraries.Where(path => path != typeof(GuideTests).Assembly.Location).Select(path => MetadataReference.CreateFromFile(path)),
            new(OutputKind.ConsoleApplication, nullableContextOptions: NullableContextOptions.Enable)).Emit(image);
        Assert.Empty(result.Diagnostics.Where(each => each.Severity >= DiagnosticSeverity.Warning && each.Location.IsInSource));
        return arguments => Assembly.Load(image.ToArray()).EntryPoint!.Invoke(null, [arguments]);
    }

    async Task<WebApplication> StartAsync(string[] sources, string setting)
    {
        var program = Compile([.. sources.Select(source => source.Replace("app.Run();", """AppContext.SetData("guide", app);"""))]);
        program(["--urls=http://127.0.0.1:0", "--Logging:LogLevel:Default=None", $"--ConnectionStrings:Shop={Server.Name}", setting]);
        var app = (WebApplication)AppContext.GetData("guide")!;
        await app.StartAsync();
        return app;
    }

    sealed record Mail(string To);
}
