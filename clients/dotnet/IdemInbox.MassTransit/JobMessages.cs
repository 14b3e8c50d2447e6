using MassTransit;
using MassTransit.Configuration;
using MassTransit.Contracts.JobService;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Options;

namespace IdemInbox;

// The parts of MassTransit's job service that run without a claim.
internal static class JobMessages
{
    public static bool PassesThrough<T>(ConsumeContext<T> context) where T : class =>
        IsRunningJob(context) || ControlsAnAttempt(context) || IsForAnotherJobType(context);

    // A job outlives the delivery that starts it, so it cannot commit with a claim. Its submission has one.
    private static bool IsRunningJob<T>(ConsumeContext<T> context) where T : class => context.TryGetPayload(out JobContext<T>? _);

    // These go to the queue of the process that runs the job. Its name is new at each start, so the guards would refuse it.
    private static bool ControlsAnAttempt<T>(ConsumeContext<T> context) where T : class =>
        typeof(T) == typeof(StartJob) || typeof(T) == typeof(GetJobAttemptStatus)
        || (typeof(T) == typeof(CancelJobAttempt) && !IsAtAttemptSaga(context));

    // A cancellation goes to the attempt's saga first, and is claimed there.
    private static bool IsAtAttemptSaga(ConsumeContext context) => context.TryGetPayload(out IServiceProvider? services)
        && services.GetService<IOptions<JobSagaOptions>>()?.Value is JobSagaSettings sagas
        && sagas.JobAttemptSagaEndpointAddress == context.ReceiveContext.InputAddress;

    // Each job type on a queue has a consumer of these messages, and only one of them can claim a delivery.
    private static bool IsForAnotherJobType<T>(ConsumeContext<T> context) where T : class =>
        (typeof(T) == typeof(CompleteJob) || typeof(T) == typeof(FaultJob)) && !ConsumersOfDelivery<T>.Admit(context);
}
