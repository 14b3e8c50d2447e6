using System.Reflection;
using Confluent.Kafka;
using Microsoft.Extensions.Logging;
using Client = Confluent.Kafka.IConsumer<byte[]?, byte[]?>;

namespace IdemInbox;

// All that depends on private members of Confluent.Kafka. The Kafka page lists the tested versions.
internal static class KafkaInternals
{
    private const BindingFlags Private = BindingFlags.Instance | BindingFlags.NonPublic;

    private static readonly PropertyInfo? NativeHandle = typeof(Handle).GetProperty("LibrdkafkaHandle", Private);

    private static readonly MethodInfo? NativeSeek = NativeHandle?.PropertyType.GetMethod(
        "Seek", Private, [typeof(string), typeof(Partition), typeof(Offset), typeof(int), typeof(int?)]);

    // Needed until the public Seek() passes the leader epoch on.
    public static void SeekWithEpoch(this Client client, TopicPartitionOffset position, ILogger log)
    {
        if (NativeSeek == null)
        {
            log.EpochUnchecked();
            client.Seek(position);
            return;
        }
        NativeSeek.Invoke(
            NativeHandle!.GetValue(client.Handle), BindingFlags.DoNotWrapExceptions, binder: null,
            [position.Topic, position.Partition, position.Offset, Timeout.Infinite, position.LeaderEpoch],
            culture: null);
    }

    // Whether the member has a generation. Needed until the client reports an empty assignment.
    public static bool HasJoined(this Client client, ILogger log)
    {
        var format = "CGMDv2:"u8;
        var metadata = client.ConsumerGroupMetadata;
        if (metadata.GetType().GetField("serializedMetadata", Private)?.GetValue(metadata) is byte[] data
            && data.AsSpan().StartsWith(format))
            return BitConverter.ToInt32(data, format.Length) > 0;
        log.MembershipUnknown();
        return true;
    }
}
