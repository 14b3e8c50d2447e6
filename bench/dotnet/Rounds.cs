static class Rounds
{
    // Measures both sides in turn, and returns medians. The first half warms up the JIT compiler.
    public static async Task<(double Ours, double Theirs, double Ratio)> AlternateAsync(
        int rounds, Func<Task<double>> ours, Func<Task<double>> theirs)
    {
        var rates = new List<(double Ours, double Theirs)>();
        for (var i = 0; i < 2 * rounds; i++)
            rates.Add((await ours(), await theirs()));
        double Median(Func<(double Ours, double Theirs), double> of) =>
            rates.Skip(rounds).Select(of).Order().ElementAt(rounds / 2);
        return (Median(r => r.Ours), Median(r => r.Theirs), Median(r => r.Ours / r.Theirs));
    }
}
