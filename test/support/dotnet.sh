# The end-to-end tests of what is written in C#.  "make check TESTS=dotnet" runs them
# where there is a .NET SDK, which no script of this project installs.

dotnet_programs=test/examples/e2e/dotnet/build
dotnet_packages="rabbitmq-server pgbouncer python3-pika python3-psycopg"

# The compiler and the tests' programs live for seconds, and would spend most of
# them on the runtime's preparations for a long life: compiling methods a second
# time, remapping code pages, and spinning while they wait for work.
export DOTNET_TC_CallCounting=0 DOTNET_TieredPGO=0 DOTNET_EnableWriteXorExecute=0
export DOTNET_gcServer=0 DOTNET_gcConcurrent=0 DOTNET_ThreadPool_UnfairSemaphoreSpinLimit=0

# MSBuild takes properties from the environment.  "make lint" runs the analyzers.
export RunAnalyzers=false NuGetAudit=false SatelliteResourceLanguages=en
