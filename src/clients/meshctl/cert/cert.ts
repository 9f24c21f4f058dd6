// `meshctl cert`. A private key comes from a file or standard input, never from an argument.
import { parseAcmeJson } from '#model/formats/acme-json.ts'
import type { CertificateReport } from '#model/certificates/certificate-report.ts'
import { humanDuration } from '#model/formats/units.ts'
import { CommandError, exitCodes, toCommandError, usageError } from '../session/command-error.ts'
import { shortId } from '../output/format.ts'
import { printListing, printObjects, type ListingOptions } from '../output/listing.ts'
import { readText } from '../session/read-text.ts'
import {
  confirm,
  forEachItem,
  inspectEach,
  printWarnings,
  removeEach,
  type Session,
} from '../session/session.ts'
import { refusalOf } from '../../api-client/client-error.ts'

/**
 * `cert add`: uploads a certificate and its key from PEM files. A file that begins with a brace is
 * read as Traefik's `acme.json`.
 */
export async function addCertificate(
  session: Session,
  chainFile: string,
  keyFile: string | undefined,
  flags: { readonly default?: boolean },
): Promise<void> {
  const ChainPem = await readText(chainFile, session.io)
  if (ChainPem.trimStart().startsWith('{')) {
    if (keyFile !== undefined || flags.default === true) {
      throw usageError(
        'an acme.json has its own keys, and no default certificate',
        'name only the file',
      )
    }
    return addFromAcmeJson(session, chainFile, ChainPem)
  }

  const KeyPem = keyFile === undefined ? ChainPem : await readText(keyFile, session.io)
  const IsDefault = flags.default === true
  const body = { ChainPem, KeyPem, IsDefault }
  const added = await session.client.call('POST /mesh/certificates', { body })
  printWarnings(session, added)
  session.io.out(`${added.ID}\n`)
}

const decode = (base64: string): string => Buffer.from(base64, 'base64').toString()

/**
 * Uploads the certificates of Traefik's `acme.json`. Expired certificates are skipped and are no
 * error, because Traefik never removes them from its file.
 */
async function addFromAcmeJson(session: Session, file: string, text: string): Promise<void> {
  const { client, io } = session
  const entries = parseAcmeJson(text)
  if (entries === null) {
    const hint = "give the file that Traefik's option acme.storage names"
    throw new CommandError(exitCodes.error, {
      what: `${file} is not an acme.json of Traefik`,
      hint,
    })
  }
  if (entries.length === 0) return io.out(`${file} has no certificates\n`)

  await forEachItem(entries, session, async ({ name, certificate, key }) => {
    try {
      const pair = { ChainPem: decode(certificate), KeyPem: decode(key) }
      const added = await client.call('POST /mesh/certificates', {
        body: { ...pair, Source: 'imported' },
      })
      printWarnings(session, added)
      io.out(`imported ${added.Names.join(', ')}\n`)
    } catch (error) {
      const { exitCode, text: details } = toCommandError(error)
      if (isUselessCertificate(error)) return io.out(`skipped ${name}: ${details.why}\n`)
      throw new CommandError(exitCode, { ...details, what: `${name}: ${details.what}` })
    }
  })

  const { Acme } = await client.call('GET /mesh/edge', { query: { brief: true } })
  if (Acme !== undefined) return
  io.err('warning: ACME is off; to renew them, run: meshctl edge enable --acme-email ADDRESS\n')
}

/**
 * Whether the API has refused an uploaded certificate as expired, or as that of a staging CA. An expired
 * user gets another code.
 */
function isUselessCertificate(error: unknown): boolean {
  const code = refusalOf(error)?.code
  return code === 'api/certificate-expired' || code === 'api/certificate-staging'
}

const columns = {
  ID: 'ID',
  Names: 'NAMES',
  Source: 'SOURCE',
  Status: 'STATUS',
  Issuer: 'ISSUER',
  Expires: 'EXPIRES',
  KeyType: 'KEY',
  Error: 'ERROR',
}

export async function listCertificates(
  { client, io }: Session,
  flags: ListingOptions,
): Promise<void> {
  const all = await client.call('GET /mesh/certificates')
  const reports = all.filter(({ ID }) => !flags.quiet || ID !== '')
  const rows = reports.map((report) => ({
    fields: {
      ID: shortId(report.ID),
      Names: [...report.Names, ...(report.IsDefault ? ['(default)'] : [])].join(','),
      Source: report.Source,
      Status: describeStatus(report, io.nowMs()),
      Issuer: report.Issuer ?? '',
      Expires: report.NotAfter === undefined ? '' : relativeTime(report.NotAfter, io.nowMs()),
      NotAfter: report.NotAfter ?? '',
      KeyType: report.KeyType ?? '',
      Error: report.LastError ?? '',
    },
  }))
  printListing(io, columns, rows, flags)
}

function describeStatus({ Status, NextAttemptAt = '' }: CertificateReport, nowMs: number): string {
  const isWaiting = Date.parse(NextAttemptAt) > nowMs
  return isWaiting ? `${Status}, retry ${relativeTime(NextAttemptAt, nowMs)}` : Status
}

function relativeTime(time: string, nowMs: number): string {
  const aheadMs = Date.parse(time) - nowMs
  const days = Math.floor(Math.abs(aheadMs) / (24 * 3600 * 1000))
  const duration = days >= 2 ? `${days} days` : humanDuration(Math.abs(aheadMs)).toLowerCase()
  return aheadMs > 0 ? `in ${duration}` : `${duration} ago`
}

export async function inspectCertificates(
  session: Session,
  references: readonly string[],
  flags: { readonly format?: string },
): Promise<void> {
  const optional = ['KeyType', 'Issuer', 'NotAfter', 'RenewAt', 'LastError', 'NextAttemptAt']
  const find = (reference: string) => session.client.call('GET /mesh/certificates/{}', reference)
  await inspectEach(references, session, find, (found) =>
    printObjects(session.io, found, { ...flags, optional }),
  )
}

export async function renewCertificates(
  session: Session,
  references: readonly string[],
): Promise<void> {
  await forEachItem(references, session, async (reference) => {
    const result = await session.client.call('POST /mesh/certificates/{}/renew', reference)
    printWarnings(session, result)
    session.io.out(`ordering ${result.Names.join(', ')}; see meshctl cert ls\n`)
  })
}

/** `cert rotate-account`: replaces the cluster's ACME account. */
export async function rotateAccount({ client, io }: Session): Promise<void> {
  await client.call('POST /mesh/certificates/rotate-account')
  io.out('Replaced the ACME account. The certificates stay, and the new account renews them.\n')
}

/** `cert rm`: removes certificates. It asks first for a certificate of `cert add`, whose key may exist nowhere else. */
export async function removeCertificates(
  session: Session,
  references: readonly string[],
  flags: { readonly yes?: boolean },
): Promise<void> {
  const { client, io } = session
  const own = (await client.call('GET /mesh/certificates')).filter(({ Source }) => Source === 'own')
  await removeEach(references, session, async (reference) => {
    const lost = own.find(
      ({ ID, Names }) => ID.startsWith(reference) || Names.includes(reference.toLowerCase()),
    )
    if (lost !== undefined && flags.yes !== true) {
      io.err(`This removes your certificate for ${lost.Names.join(', ')}, and its private key.\n`)
      await confirm(session, 'Remove it?')
    }
    await client.call('DELETE /mesh/certificates/{}', reference)
  })
}
