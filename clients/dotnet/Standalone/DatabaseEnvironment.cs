using System.Globalization;
using System.Security.Authentication;
using System.Security.Cryptography.X509Certificates;
using Npgsql;

namespace IdemInbox;

// The database that libpq's environment variables name. Npgsql reads some of them itself, such as
// those for the user, the password and the certificates' files. The others about security are
// applied here, or refused if Npgsql cannot do what they demand.
internal static class DatabaseEnvironment
{
    // libpq's names of authentication methods, and Npgsql's.
    private static readonly Dictionary<string, string> Methods = new()
    {
        ["password"] = "Password",
        ["md5"] = "MD5",
        ["gss"] = "GSS",
        ["sspi"] = "SSPI",
        ["scram-sha-256"] = "ScramSHA256",
        ["none"] = "None",
    };

    public static NpgsqlDataSource CreateDataSource()
    {
        var source = new NpgsqlDataSourceBuilder();
        var settings = source.ConnectionStringBuilder;
        settings.Host = Variable("PGHOST") ?? "localhost";
        settings.Port = int.Parse(Variable("PGPORT") ?? "5432", CultureInfo.InvariantCulture);
        settings.Database = Variable("PGDATABASE");
        // The reset does not work behind PgBouncer, and discards the plans that retries need.
        settings.NoResetOnClose = true;

        ConfigureAuthentication(settings);
        // As in libpq, the TLS variables do not apply to a Unix socket.
        if (settings.Host.Split(',').All(host => Path.IsPathRooted(host) || host.StartsWith('@')))
            Supported("PGREQUIREPEER");
        else
            ConfigureTls(source);
        return source.Build();
    }

    private static void ConfigureAuthentication(NpgsqlConnectionStringBuilder settings)
    {
        Supported("PGGSSENCMODE", "disable", "prefer", "require");
        Supported("PGSSLCERTMODE", "allow");
        if (Variable("PGKRBSRVNAME") is { } service)
            settings.KerberosServiceName = service;
        if (Variable("PGREQUIREAUTH") is { } methods)
            settings.RequireAuth = string.Join(',', methods.Split(',').Select(TranslateMethod));
        if (Supported("PGCHANNELBINDING", "disable", "prefer", "require") is { } binding)
            settings.ChannelBinding = Enum.Parse<ChannelBinding>(binding, ignoreCase: true);
        if (settings.ChannelBinding == ChannelBinding.Require)
        {
            // Npgsql insists on the binding only if the server happens to ask for SCRAM.
            Supported("PGREQUIREAUTH", "scram-sha-256", "ScramSHA256");
            settings.RequireAuth = "ScramSHA256";
        }
    }

    private static string TranslateMethod(string method) => method.StartsWith('!')
        ? "!" + TranslateMethod(method[1..])
        : Methods.GetValueOrDefault(method, method);

    private static void ConfigureTls(NpgsqlDataSourceBuilder source)
    {
        source.ConnectionStringBuilder.SslMode = Mode();
        if (source.ConnectionStringBuilder.SslMode == SslMode.Disable)
            return;
        Supported("PGSSLCRL");
        Supported("PGSSLCRLDIR");
        Supported("PGSSLSNI", "1");
        var protocols = Protocols();
        source.UseSslClientAuthenticationOptionsCallback(tls => tls.EnabledSslProtocols = protocols);
        if (Variable("PGSSLROOTCERT") == "system")
        {
            // Npgsql would take the word for a file's name.
            using var store = new X509Store(
                StoreName.Root, StoreLocation.LocalMachine, OpenFlags.ReadOnly);
            source.UseRootCertificates(store.Certificates);
        }
    }

    private static SslMode Mode()
    {
        var mode = Supported(
            "PGSSLMODE", "disable", "allow", "prefer", "require", "verify-ca", "verify-full");
        if (mode == null && Variable("PGREQUIRESSL") == "1")
            mode = "require";
        return (mode, Variable("PGSSLROOTCERT")) switch
        {
            ("disable", _) => SslMode.Disable,
            // Anyone can get a certificate from a public CA, so with those the name is checked.
            ("verify-full", _) or (_, "system") or ("verify-ca", null) => SslMode.VerifyFull,
            ("verify-ca", _) or ("require", not null) => SslMode.VerifyCA,
            ("require", _) => SslMode.Require,
            _ => SslMode.Prefer,
        };
    }

    private static SslProtocols Protocols()
    {
        var oldest = Supported("PGSSLMINPROTOCOLVERSION", "TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3");
        var newest = Supported(
            "PGSSLMAXPROTOCOLVERSION", oldest == "TLSv1.3" ? ["TLSv1.3"] : ["TLSv1.2", "TLSv1.3"]);
        return (oldest, newest) switch
        {
            ("TLSv1.3", _) => SslProtocols.Tls13,
            (_, "TLSv1.2") => SslProtocols.Tls12,
            (null or "TLSv1", _) => SslProtocols.None, // the system's choice
            _ => SslProtocols.Tls12 | SslProtocols.Tls13,
        };
    }

    // Returns the variable's value, which must be unset or one of these.
    private static string? Supported(string name, params string[] values)
    {
        var value = Variable(name);
        if (value == null)
            return null;
        var remedy = values.Length > 0 ? $"Set it to one of {string.Join(", ", values)}" : "Unset it";
        return values.FirstOrDefault(known => known.Equals(value, StringComparison.OrdinalIgnoreCase))
            ?? throw new InvalidOperationException(
                $"{name}=\"{value}\" is not supported. {remedy}, or set the option Database.");
    }

    private static string? Variable(string name) =>
        Environment.GetEnvironmentVariable(name) is { Length: > 0 } value ? value : null;
}
