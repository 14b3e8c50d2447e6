// Overhead ROUNDS MESSAGES: prints the table rows of ../runner_dotnet.sh. NPGSQL names the database.
using System.Globalization;

var benchmark = new RunnerBenchmark(Environment.GetEnvironmentVariable("NPGSQL")!,
    rounds: int.Parse(args[0], CultureInfo.InvariantCulture),
    messages: int.Parse(args[1], CultureInfo.InvariantCulture));
await benchmark.MeasureCostsAsync();
await benchmark.MeasureRatesAsync();
await benchmark.MeasureWithoutResetAsync();
