// The modes that UseIdemInbox() gives Wolverine's listeners, and those that it refuses.
using Bookstore;
using IdemInbox;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Wolverine;
using Wolverine.Configuration;
using Wolverine.Kafka;
using Wolverine.Postgresql;
using Wolverine.Runtime;
using Wolverine.Transports.Tcp;

namespace Packages;

public class WolverineEndpointTests(PortableEdition edition) : EditionTests(edition)
{
    // TCP is buffered by default, and has no inline mode. The endpoint is compiled without a start, which would listen on all addresses.
    [Theory]
    [InlineData(true, false, EndpointMode.Durable)]
    [InlineData(true, true, EndpointMode.BufferedInMemory)]
    [InlineData(false, true, EndpointMode.BufferedInMemory)]
    [InlineData(false, false, null)]
    public void A_listener_is_buffered_only_by_choice(bool hasStore, bool isChosen, EndpointMode? mode)
    {
        var (builder, address) = (Host.CreateEmptyApplicationBuilder(null), new Uri("tcp://localhost:2000"));
        Server.AddTo(builder.Services, retries: false).AddIdemInbox(options => options.ConsumerNames[address] = Name);
        builder.UseWolverine(options =>
        {
            options.Discovery.DisableConventionalDiscovery();
            if (hasStore)
                options.PersistMessagesWithPostgresql(Server.Name, "wolverine");
            var listener = options.ListenAtPort(address.Port);
            if (isChosen)
                listener.BufferedInMemory();
            options.UseIdemInbox<BookstoreContext>();
        });
        using var host = builder.Build();
        var runtime = host.Services.GetRequiredService<IWolverineRuntime>();
        var endpoint = runtime.Options.Transports.AllEndpoints().Single(each => each.Uri == address);
        var error = Record.Exception(() => endpoint.Compile(runtime));
        if (mode == null)
            Assert.Contains("Give Wolverine a message store", error?.Message);
        else
            Assert.Equal((null, mode.Value), (error, endpoint.Mode));
    }

    // Without a start, nothing connects to the broker.
    [Theory]
    [InlineData(true, false, true)]
    [InlineData(true, true, false)]
    [InlineData(false, false, false)]
    public void Only_a_durable_listener_may_receive_raw_JSON_from_Kafka(bool isRaw, bool isDurable, bool isRefused)
    {
        var builder = Host.CreateEmptyApplicationBuilder(null);
        Server.AddTo(builder.Services, retries: false);
        builder.UseWolverine(options =>
        {
            options.Discovery.DisableConventionalDiscovery();
            options.PersistMessagesWithPostgresql(Server.Name, "wolverine");
            options.UseKafka("unused.invalid");
            var listener = options.ListenToKafkaTopic("orders");
            _ = isDurable ? listener.UseDurableInbox() : listener.ProcessInline();
            if (isRaw)
                listener.ReceiveRawJson<WolverineTests.Order>();
            options.UseIdemInbox<BookstoreContext>();
        });
        using var host = builder.Build();
        var runtime = host.Services.GetRequiredService<IWolverineRuntime>();
        var error = Record.Exception(() => runtime.Options.Transports.AllEndpoints().OfType<KafkaTopic>().Single(each => each.IsListener).Compile(runtime));
        if (isRefused)
            Assert.Contains("UseDurableInbox()", error?.Message);
        else
            Assert.Null(error);
    }
}
