namespace IdemInbox;

// The publisher of a broker's package. A runner or a relay recognizes it as the target of its
// Publisher delegate. It is thread-safe, and never blocks a thread for long.
internal interface IBrokerPublisher
{
    // How many messages it should have in flight.
    int Concurrency { get; }

    // Whether a part of a destination can be down while the rest answers.
    bool HasPartitions => false;

    // False from the loss of its connection until that is back.
    bool IsConnected { get; }

    // Returns false if the broker has dropped the message, as the application allows.
    Task<bool> PublishAsync(UnsentMessage message, CancellationToken cancellation);
}
