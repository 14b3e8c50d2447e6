// The pool of a consumer that is given no database, configured by PGHOST and the like.
//
// Of libpq's variables about security, node-postgres reads little more than PGSSLMODE. The others
// are applied here, or refused if the driver cannot do what they demand.

import { readFileSync } from 'node:fs';
import type { ConnectionOptions, SecureVersion } from 'node:tls';
import type { Pool } from 'pg';
import { UsageError } from '../messages/errors.js';

// As in node-postgres, "prefer" and "require" are as strict as "verify-full".
const TLS_MODES = ['prefer', 'require', 'verify-ca', 'verify-full', 'no-verify'];
const TLS_VERSIONS: SecureVersion[] = ['TLSv1', 'TLSv1.1', 'TLSv1.2', 'TLSv1.3'];

function variable(name: string): string | undefined {
  return process.env[name] === '' ? undefined : process.env[name];
}

/** Returns the variable's value, which must be unset or one of these. */
function supported<Value extends string>(name: string, values: Value[] = []): Value | undefined {
  const value = variable(name) as Value | undefined;
  if (value === undefined || values.includes(value)) return value;
  const remedy = values.length > 0 ? `set it to one of ${values.join(', ')}` : 'unset it';
  throw new UsageError(
    `${name}=${JSON.stringify(value)} is not supported; ${remedy}, or pass the option database`);
}

function fileOf(name: string): Buffer | undefined {
  const path = variable(name);
  try {
    return path === undefined ? undefined : readFileSync(path);
  } catch (error) {
    throw new UsageError(`${name} must name a readable file: ${String(error)}`);
  }
}

function sslMode(): string | undefined {
  const mode = supported('PGSSLMODE', ['disable', 'allow', ...TLS_MODES]);
  if (mode !== undefined) return mode;
  if (variable('PGSSLROOTCERT') === 'system') return 'verify-full';
  return variable('PGREQUIRESSL') === '1' ? 'require' : undefined;
}

function tlsOptions(mode: string): ConnectionOptions {
  supported('PGSSLCRL');
  supported('PGSSLCRLDIR');
  supported('PGSSLSNI', ['1']);
  const options: ConnectionOptions = {
    ca: variable('PGSSLROOTCERT') === 'system' ? undefined : fileOf('PGSSLROOTCERT'),
    cert: fileOf('PGSSLCERT'),
    key: fileOf('PGSSLKEY'),
    minVersion: supported('PGSSLMINPROTOCOLVERSION', TLS_VERSIONS),
    maxVersion: supported('PGSSLMAXPROTOCOLVERSION', TLS_VERSIONS),
  };
  if (mode === 'no-verify') options.rejectUnauthorized = false;
  // Anyone can get a certificate from a public CA, so with those the name is always checked.
  if (mode === 'verify-ca' && options.ca) options.checkServerIdentity = () => undefined;
  return options;
}

/** Returns the pool's option ssl. Undefined leaves it to the driver's defaults. */
function ssl(): ConnectionOptions | false | undefined {
  const mode = sslMode();
  if (variable('PGHOST')?.startsWith('/')) {
    supported('PGREQUIREPEER');
    return false;
  }
  if (mode !== undefined && TLS_MODES.includes(mode)) return tlsOptions(mode);
  // libpq would try TLS, but would not insist on it either.
  if (mode !== 'disable' && (variable('PGSSLROOTCERT') ?? variable('PGSSLCERT'))) {
    process.emitWarning('PGSSLROOTCERT and PGSSLCERT do not turn TLS on; set PGSSLMODE=verify-full');
  }
  return undefined;
}

export async function createPool(slots: number): Promise<Pool> {
  supported('PGREQUIREAUTH');
  supported('PGGSSENCMODE', ['disable', 'prefer']);
  supported('PGSSLCERTMODE', ['allow']);
  const options = {
    max: slots + 1,
    ssl: ssl(),
    enableChannelBinding: supported('PGCHANNELBINDING', ['disable', 'prefer']) === 'prefer',
    // Without these, a server that vanishes would keep its connections' slots for ever.
    connectionTimeoutMillis: 10_000, keepAlive: true, keepAliveInitialDelayMillis: 10_000,
  };
  const { default: pg } = await import('pg');
  return new pg.Pool(options);
}
