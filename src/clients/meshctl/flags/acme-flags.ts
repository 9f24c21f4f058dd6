// The ACME flags of `edge enable`.
import type { Option } from 'commander'
import type { EdgeChange } from '../../api-client/requests.ts'
import {
  challengeTypes,
  dnsProviderNames,
  type AcmeDnsSettings,
} from '#model/edge/acme-settings.ts'
import { usageError } from '../session/command-error.ts'
import { booleanOptions, repeatedOption, valueOption, type FlagValues } from './flag-values.ts'
import { oneOf, parseDurationNs } from './value-parsers.ts'
import { readText } from '../session/session.ts'

/** Any of them, except `--acme=false`, turns ACME on. */
export const acmeOptions: readonly Option[] = [
  ...booleanOptions('--acme', "Order certificates by ACME, and accept the CA's terms of service"),
  valueOption('--acme-email <address>', 'Order certificates by ACME, with this contact address'),
  valueOption('--acme-directory <url>', "ACME directory (default: Let's Encrypt)"),
  valueOption(
    '--acme-ca <file>',
    'PEM root certificates to trust for the directory (none: the public ones)',
  ),
  valueOption(
    '--acme-challenge <type>',
    'http-01, tls-alpn-01, dns-01 or default (dns-01 with --acme-dns, else http-01)',
  ),
  valueOption('--acme-dns <provider>', 'DNS provider: cloudflare, rfc2136, webhook or none'),
  valueOption('--acme-dns-secret <name>', "Secret with the DNS provider's credentials"),
  valueOption(
    '--acme-dns-endpoint <address>',
    'HOST[:PORT] for rfc2136, or the URL of the webhook',
  ),
  repeatedOption(
    '--acme-dns-resolver <ip[:port]>',
    "Name server that must return the TXT record (default: the zone's servers)",
  ),
  valueOption('--acme-dns-delay <duration>', 'Wait this long instead of looking up the TXT record'),
]

/** Reads the flags. Settings without a flag are absent. */
export async function acmeChangeOf(flags: FlagValues): Promise<Pick<EdgeChange, 'Acme'>> {
  const Email = flags.text('acme-email')
  const Directory = flags.text('acme-directory')
  const caFile = flags.text('acme-ca')
  const challenge = flags.text('acme-challenge')
  const Dns = dnsOf(flags)
  const Removed = [
    ...(caFile === 'none' ? ['CaPem'] : []),
    ...(challenge === 'default' ? ['Challenge'] : []),
    ...(Dns === null ? ['Dns'] : []),
  ]
  const Acme = {
    ...(Removed.length > 0 && { Removed }),
    ...(Email && { Email }),
    ...(Directory && { Directory }),
    ...(caFile && caFile !== 'none' && { CaPem: await readText(caFile) }),
    ...(challenge &&
      challenge !== 'default' && {
        Challenge: oneOf('--acme-challenge', challenge, challengeTypes),
      }),
    ...(Dns && { Dns }),
  }
  const isOn = flags.isOn('acme')
  const hasSettings = Object.keys(Acme).length > 0
  if (isOn !== false) return isOn === true || hasSettings ? { Acme } : {}
  if (hasSettings) throw usageError('--acme=false cannot be combined with other ACME flags')
  return { Acme: { Enabled: false } }
}

function dnsOf(flags: FlagValues): AcmeDnsSettings | null | undefined {
  const Secret = flags.text('acme-dns-secret')
  const Endpoint = flags.text('acme-dns-endpoint')
  const Resolvers = flags.texts('acme-dns-resolver')?.flatMap((list) => list.split(','))
  const delay = flags.text('acme-dns-delay')
  const details = {
    ...(Secret && { Secret }),
    ...(Endpoint && { Endpoint }),
    ...(Resolvers && { Resolvers }),
    ...(delay && { DelayMs: Math.round(parseDurationNs('--acme-dns-delay', delay) / 1e6) }),
  }
  const provider = flags.text('acme-dns')
  if (provider !== undefined && provider !== 'none') {
    return { Provider: oneOf('--acme-dns', provider, dnsProviderNames), ...details }
  }
  if (Object.keys(details).length === 0) return provider === 'none' ? null : undefined
  throw usageError(
    'the --acme-dns-* flags need --acme-dns PROVIDER, which replaces all DNS settings',
  )
}
