# The end-to-end tests of what is written in C#.  They are part of "make check"
# where there is a .NET SDK, which no script of this project installs.

dotnet_tests="dotnet buses nuget_packages bus_chain nservicebus migration"
dotnet_programs="test/e2e/dotnet/Tests.csproj test/e2e/migration/OldConsumer.csproj \
    examples/bus/Buses.csproj examples/nservicebus/Sales.csproj test/e2e/nuget/build"
dotnet_packages="rabbitmq-server pgbouncer python3-pika python3-psycopg"
