// Runners, relays and effects in a host.
using System.Collections.Concurrent;
using Bookstore;
using IdemInbox;
using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Hosting;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Npgsql;

namespace Packages;

public class RunnerHostTests(PortableEdition edition) : RunnerBase(edition)
{
    readonly ConcurrentQueue<string> calls = [];

    [Fact]
    public async Task A_web_host_answers_its_probes_while_the_database_is_away()
    {
        await using var away = await RefusedSourceAsync();
        await using var app = Build(services =>
        {
            services.AddSingleton(away);
            services.AddIdemInboxRunner(Name, Reserves, (_, options) => options.StartInBackground = true);
            services.AddIdemInboxRelay(Name + " web").AddEffect<Mailer>("email");
            services.AddHealthChecks().AddIdemInboxRunners("ready")
                .AddIdemInboxRunners("live", state => state != RunnerState.Stuck);
        });
        app.MapHealthChecks("/ready");
        app.MapHealthChecks("/live", new() { Predicate = check => check.Name == "live" });
        await app.StartAsync().WaitAsync(Patience);
        using var http = new HttpClient(new HttpClientHandler { UseProxy = false });
        async Task<int> Probe(string path) => (int)(await http.GetAsync(app.Urls.First() + path)).StatusCode;

        Assert.Equal((200, 503), (await Probe("/live"), await Probe("/ready")));
        await Ask($"ALTER ROLE \"{Name}\" LOGIN");
        await Wait.UntilAsync(async () => await Probe("/ready") == 200);
        app.Services.GetRequiredKeyedService<InboxRelay>(Name + " web").ReportSourceWaiting();
        Assert.Equal(503, await Probe("/ready"));
        await app.StopAsync();
        Assert.Equal(RunnerState.Stopped, RunnerOf(app, Name).Status.State);
    }

    [Fact]
    public async Task A_refused_start_is_not_blamed_on_the_broker()
    {
        await using var app = Build(services => services
            .AddIdemInboxRunner(Name, Reserves, (_, options) => (options.StartInBackground, options.Schema) = (true, "nowhere"))
            .FromRabbitMQ(TestQueue.Url, "unused"));
        await app.StartAsync();
        await Wait.UntilAsync(async () => Lines("nowhere").Length > 0);
        await app.StopAsync();
        Assert.Empty(Lines("waiting for the broker"));
    }

    [Fact]
    public async Task A_deploy_lets_requests_and_effects_finish()
    {
        TaskCompletionSource requested = new(), mailing = new();
        await using var app = Build(services => services
            .AddScoped(_ => new SlowMailer(mailing, Gate.Task))
            .AddIdemInboxRunner<BookstoreContext, SendsEmail>(Name).AddEffect<SlowMailer>("email"));
        var runner = RunnerOf(app, Name);
        app.MapPost("/hooks/{id}", async (int id) =>
        {
            if (id == 2)
            {
                requested.SetResult();
                await Wait.UntilAsync(async () => app.Lifetime.ApplicationStopping.IsCancellationRequested);
                await Task.Delay(500);  // A runner that stopped before the server would refuse it now.
            }
            await runner.ReceiveAsync(Order(id));
        });
        await app.StartAsync().WaitAsync(Patience);
        var shutdown = app.WaitForShutdownAsync();
        using var http = new HttpClient(new HttpClientHandler { UseProxy = false });
        (await http.PostAsync(app.Urls.First() + "/hooks/1", null)).EnsureSuccessStatusCode();
        var request = http.PostAsync(app.Urls.First() + "/hooks/2", null);
        await Task.WhenAll(mailing.Task, requested.Task).WaitAsync(Patience);

        app.Lifetime.StopApplication();     // This is all that the host does on SIGTERM.
        (await request).EnsureSuccessStatusCode();
        await Wait.UntilAsync(async () => runner.Status.State == RunnerState.Stopped);
        Assert.False(shutdown.IsCompleted);
        Gate.SetResult();
        await shutdown.WaitAsync(Patience);
        Assert.Equal(0L, await Ask("SELECT count(*) FROM idem_outbox JOIN idem_consumer USING (consumer_id) WHERE name = $consumer"));
    }

    [Fact]
    public async Task By_default_the_host_waits_and_its_log_names_the_option()
    {
        await using var away = await RefusedSourceAsync();
        await using var app = Build(services => services.AddSingleton(away).AddIdemInboxRunner(Name, Reserves));
        var starting = app.StartAsync();
        await Wait.UntilAsync(async () => Lines("StartInBackground").Length > 0);
        Assert.False(starting.IsCompleted);
        await Ask($"ALTER ROLE \"{Name}\" LOGIN");
        await starting.WaitAsync(Patience);
        Assert.Single(Lines("started"));
    }

    // By default, the first runner still serves the services that were registered after it.
    [Theory]
    [InlineData(false, RunnerState.Ready)]
    [InlineData(true, RunnerState.Stopped)]
    public async Task Runners_stop_together_if_the_host_stops_its_services_so(bool together, RunnerState first)
    {
        InboxHandler waits = (work, _) =>
        {
            calls.Enqueue(work.Message.Id);
            return Gate.Task;
        };
        string[] names = [Name, Name + " second"];
        await using var app = Build(services =>
        {
            services.Configure<HostOptions>(
                host => (host.ServicesStopConcurrently, host.ShutdownTimeout) = (together, Patience));
            foreach (var name in names)
                services.AddIdemInboxRunner(name, waits, (_, options) => options.Grace = Patience);
        });
        await app.StartAsync();
        var handled = Task.WhenAll(names.Select(name => RunnerOf(app, name).HandleAsync(Order(1))));
        await Wait.UntilAsync(async () => calls.Count == 2);
        var stopping = app.StopAsync();
        await Wait.UntilAsync(async () => names.Select(name => RunnerOf(app, name).Status.State)
            .SequenceEqual([first, RunnerState.Stopped]));
        Assert.False(stopping.IsCompleted);
        Gate.SetResult();
        await Task.WhenAll(handled, stopping);
    }

    [Fact]
    public async Task Each_call_of_an_effect_has_a_scope_of_its_own()
    {
        var created = 0;
        await using var app = Build(services => services
            .AddScoped(_ => ++created == 1 ? throw new IOException() : new Mailer(calls))
            .AddIdemInboxRunner<BookstoreContext, SendsEmail>(Name, (_, options) =>
                options.SweepAfter = options.Interval = TimeSpan.FromDays(1))
            .AddEffect<Mailer>("email", lease: TimeSpan.FromHours(1)));
        var runner = RunnerOf(app, Name);
        await runner.HandleAsync(Order(1));     // The effect cannot be created, so it did not happen.
        await runner.HandleAsync(Order(1));     // It throws, so its outcome is unknown.
        await runner.HandleAsync(Order(1));     // Its lease still runs, which is no new problem.
        Assert.Equal((3, 1), (Logged.Count, Lines("has an unknown outcome").Length));
        await Ask("SELECT idem_age('2 hours')");
        await runner.HandleAsync(Order(1));
        Assert.Equal(["performed", "disposed", "asked", "disposed"], calls);
        Assert.Equal(0L, await Ask("SELECT count(*) FROM idem_outbox JOIN idem_consumer USING (consumer_id) WHERE name = $consumer"));
    }

    [Theory]
    [InlineData(false, false)]
    [InlineData(false, true)]
    [InlineData(true, false)]
    [InlineData(true, true)]
    public async Task A_registered_effect_is_repeated_within_its_window(bool inRelay, bool isLimited)
    {
        await Schedule("10 ms");
        var window = TimeSpan.FromDays(1);
        await using var app = Build(services => _ = (inRelay, isLimited) switch
        {
            (false, false) => (object)services.AddIdemInboxRunner<SendsEmail>(Name).AddEffect<FailsOnce>("email", idempotencyWindow: window),
            (false, true) => services.AddIdemInboxRunner<SendsEmail>(Name).AddLimitedEffect<FailsOnce>("email", 2, idempotencyWindow: window),
            (true, false) => services.AddIdemInboxRelay(Name).AddEffect<FailsOnce>("email", idempotencyWindow: window),
            (true, true) => services.AddIdemInboxRelay(Name).AddLimitedEffect<FailsOnce>("email", 2, idempotencyWindow: window),
        });
        await Ask("SELECT idem_enqueue_text($consumer, 'email', '')");
        await app.StartAsync();
        await Until("SELECT count(*) = 0 FROM idem_outbox JOIN idem_consumer USING (consumer_id) WHERE name = $consumer");
        await app.StopAsync();
        Assert.Equal((2, 1), (calls.Count, calls.Distinct().Count()));
    }

    [Fact]
    public async Task A_runner_and_a_relay_share_the_limit_of_an_effect()
    {
        await using var app = Build(services =>
        {
            services.AddIdemInboxRunner<SendsEmail>(Name).AddLimitedEffect<Mailer>("email", perSecond: 0.001);
            services.AddIdemInboxRelay(Name + " web", (_, options) => options.Publisher = async (_, _) => calls.Enqueue("published"))
                .AddLimitedEffect<Mailer>("email", perSecond: 0.001);
        });
        await app.StartAsync();
        await RunnerOf(app, Name).HandleAsync(Order(1));
        await Wait.UntilAsync(async () => calls.Contains("disposed"));
        // The take that finds the event would have found the email too.
        await Ask("SELECT idem_enqueue_text($consumer || ' web', name, '') FROM unnest('{email, event}'::text[]) name");
        await Wait.UntilAsync(async () => calls.Contains("published"));
        await app.StopAsync();
        Assert.Equal(["performed", "disposed", "published"], calls);
        Assert.Equal(0L, await Ask(
            "SELECT count(tries) FROM idem_outbox JOIN idem_consumer USING (consumer_id) WHERE name = $consumer || ' web'"));
    }

    [Theory]
    [InlineData(false)]
    [InlineData(true)]
    public async Task Two_hosts_with_one_consumer_are_compared_by_their_handler_classes(bool onContext)
    {
        async Task<WebApplication> StartAsync<T>() where T : class, IInboxHandler
        {
            var app = Build(services => _ = onContext
                ? services.AddIdemInboxRunner<BookstoreContext, T>(Name)
                : services.AddIdemInboxRunner<T>(Name));
            await RunnerOf(app, Name).StartAsync();
            return app;
        }

        await using var first = await StartAsync<SendsEmail>();
        await using var replica = await StartAsync<SendsEmail>();
        var refusal = await Assert.ThrowsAsync<InvalidOperationException>(StartAsync<DoesNothing>);
        Assert.Contains("its own consumer", refusal.Message);
    }

    [Fact]
    public async Task An_effects_class_that_returns_a_response_has_its_message_parked()
    {
        await using var app = Build(services => services.AddIdemInboxRunner<SendsEmail>(Name)
            .AddEffect<ReturnsResponse>("email", idempotencyWindow: TimeSpan.FromDays(1)));
        await RunnerOf(app, Name).HandleAsync(Order(1));
        Assert.Contains("return nothing", Assert.Single(Lines("sent a message that is parked")));
    }

    [Fact]
    public async Task As_a_Guid_an_id_has_no_letter_case()
    {
        const string id = "5D0F2B8F-6C11-4CC2-9D5E-0192F0C17B1E";
        var runner = Runner(async (work, _) => calls.Enqueue(work.Message.Id),
            options => options.FindId = message => Guid.Parse(message.Id));
        await runner.HandleAsync(new(id, []));
        await runner.HandleAsync(new(id.ToLowerInvariant(), []));
        Assert.Equal(id.ToLowerInvariant(), Assert.Single(calls));
    }

    [Fact]
    public async Task The_log_tells_a_failure_of_FindId_from_a_missing_id()
    {
        await Runner(Reserves, options => options.FindId = message => Guid.Parse(message.Id)).HandleAsync(new("no UUID", []));
        Assert.Matches(@"'substitute:\S+' failed and is parked \(.*FindId failed.*Guid", Assert.Single(Lines("parked")));
        Assert.Empty(Lines("has no id"));

        await Runner(Reserves).HandleAsync(new("", []));
        Assert.Single(Lines("has no id; set the option FindId"));
    }

    static InboxRunner RunnerOf(WebApplication host, string name) =>
        host.Services.GetRequiredKeyedService<InboxRunner>(name);

    WebApplication Build(Action<IServiceCollection> configure)
    {
        var builder = WebApplication.CreateSlimBuilder();
        builder.WebHost.UseUrls("http://127.0.0.1:0");
        builder.Host.UseDefaultServiceProvider(options => options.ValidateScopes = options.ValidateOnBuild = true);
        builder.Logging.ClearProviders().AddProvider(this);
        configure(Server.AddTo(builder.Services).AddSingleton(calls));
        return builder.Build();
    }

    async Task<NpgsqlDataSource> RefusedSourceAsync()
    {
        await Ask($"CREATE ROLE \"{Name}\" SUPERUSER NOLOGIN");
        return NpgsqlDataSource.Create($"{Server.Name};Username={Name}");
    }

    sealed class SendsEmail : IInboxHandler
    {
        public Task HandleAsync(InboxWork work, CancellationToken cancellation) =>
            work.Outbox.SendTextAsync("email", "Thank you.", null, cancellation);
    }

    sealed class DoesNothing : IInboxHandler
    {
        public Task HandleAsync(InboxWork work, CancellationToken cancellation) => Task.CompletedTask;
    }

    sealed class ReturnsResponse : IInboxEffect
    {
        public Task PerformAsync(UnsentMessage message, CancellationToken cancellation) =>
            Task.FromResult(System.Net.HttpStatusCode.ServiceUnavailable);
    }

    sealed class SlowMailer(TaskCompletionSource begun, Task gate) : IInboxEffect
    {
        public Task PerformAsync(UnsentMessage message, CancellationToken cancellation)
        {
            begun.TrySetResult();
            return gate.WaitAsync(cancellation);
        }
    }

    sealed class Mailer(ConcurrentQueue<string> calls) : IVerifiableInboxEffect, IDisposable
    {
        public Task PerformAsync(UnsentMessage message, CancellationToken cancellation)
        {
            calls.Enqueue("performed");
            throw new IOException("The answer was lost.");
        }

        public Task<bool?> WasDoneAsync(UnsentMessage message, CancellationToken cancellation)
        {
            calls.Enqueue("asked");
            return Task.FromResult<bool?>(true);
        }

        public void Dispose() => calls.Enqueue("disposed");
    }

    sealed class FailsOnce(ConcurrentQueue<string> keys) : IInboxEffect
    {
        public async Task PerformAsync(UnsentMessage message, CancellationToken cancellation)
        {
            keys.Enqueue(message.IdempotencyKey);
            if (keys.Count == 1)
                throw new IOException("The provider is unavailable.");
        }
    }
}
