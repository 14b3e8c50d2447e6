namespace IdemInbox;

// What the runners and the buses say about a context other than own, which is the one that is saved with the claim.
internal static class ContextAdvice
{
    public static string NameBeside(this UntypedContext context, Type? own) =>
        (context.Type == own ? "a second instance of " : "") + context.Type.Name;

    public static string RemedyBeside(this UntypedContext context, Type? own) => own?.Name switch
    {
        null => "To save them with the claim, register it with " +
            $"AddIdemInboxRunner<{context.Type.Name}, THandler>() from IdemInbox.EntityFrameworkCore.",
        var name when context.Type == own => $"Use the scope's {name}, not one from a factory. " +
            $"Register {name} as scoped, and any interface with AddScoped<TInterface>(scope => scope.GetRequiredService<{name}>()).",
        var name => $"Only {name} is saved with the claim. For another context, first pass the connection and transaction of {name} " +
            "to its Database.SetDbConnection() and UseTransaction(), and then call its SaveChangesAsync(). " +
            "Without those, a save commits by itself.",
    };
}
