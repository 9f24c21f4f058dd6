// The address of a backup target, in restic's syntax, and the credentials of an S3 server.

import { formatHostPort } from '#mesh/base/host-port.ts'
import { isJsonObject, tryParseJson } from '#mesh/base/json.ts'

/**
 * A target in an S3 bucket: `s3:HOST/BUCKET[/PREFIX]`. It uses HTTPS, unless the host begins with
 * `http://`.
 */
export interface S3Address {
  readonly kind: 's3'
  /** The URL of the bucket and prefix, with the scheme and without a final slash. */
  readonly url: string
}

/**
 * A target on an SFTP server: `sftp:[USER@]HOST:PATH`, or `sftp://[USER@]HOST[:PORT]/PATH` with
 * `//` before an absolute path.
 */
export interface SftpAddress {
  readonly kind: 'sftp'
  readonly user: string | null
  /** The server's name or IP address. An IPv6 address has no brackets. */
  readonly host: string
  readonly port: number
  /**
   * The directory on the server, without a final slash. A relative path starts at the user's home
   * directory.
   */
  readonly path: string
}

/** Where a target keeps its repositories. */
export type TargetAddress =
  | S3Address
  | SftpAddress
  | { readonly kind: 'node'; readonly node: string }

/** Why a text was rejected. It never quotes the text, which may hold a password. */
export interface AddressProblem {
  readonly problem: string
}

const hostPattern = String.raw`\w[\w.-]*|\[[\da-f:.]+\]`
const userPattern = String.raw`(?:(?<user>\w[\w.@-]*)@)?`
const s3Pattern = new RegExp(
  String.raw`^s3:(?://)?(?<scheme>https?://)?(?<rest>(?:${hostPattern})(?::\d{1,5})?(?:/[\w.=+-]+)+)/*$`,
  'i',
)
const sftpPatterns = [
  String.raw`^sftp://${userPattern}(?<host>${hostPattern})(?::(?<port>\d{1,5}))?/(?<path>[\w./@+=-]+)$`,
  String.raw`^sftp:${userPattern}(?<host>${hostPattern}):(?<path>[\w./@+=-]+)$`,
].map((source) => new RegExp(source, 'i'))

const forms: Readonly<Record<string, string>> = {
  s3: 's3:HOST/BUCKET[/PREFIX] or s3:http://HOST:PORT/BUCKET, without credentials',
  sftp: 'sftp:USER@HOST:/PATH or sftp://USER@HOST:PORT//PATH, without a password',
  node: 'node:NAME',
}

/**
 * Parses the address of a backup target. No part of an accepted address can be mistaken for an
 * option of `ssh`.
 */
export function parseTargetAddress(text: string): TargetAddress | AddressProblem {
  const { scheme = 'https://', rest } = s3Pattern.exec(text)?.groups ?? {}
  if (rest !== undefined) return { kind: 's3', url: scheme.toLowerCase() + rest }

  const sftp = sftpPatterns.map((pattern) => pattern.exec(text)?.groups).find(Boolean)
  const { user = null, host, port = '22', path } = sftp ?? {}
  if (host !== undefined && path !== undefined && Number(port) > 0 && Number(port) < 65_536) {
    const bare = { host: host.replaceAll(/[[\]]/g, ''), path: path.replace(/\/+$/, '') }
    return { kind: 'sftp', user, port: Number(port), ...bare }
  }

  const node = /^node:(\w[\w.-]*)$/.exec(text)?.[1]
  if (node !== undefined) return { kind: 'node', node }

  const kind = text.split(':', 1)[0] ?? ''
  const expected = Object.hasOwn(forms, kind)
    ? forms[kind]
    : 's3:HOST/BUCKET, sftp:USER@HOST:/PATH or node:NAME'
  return { problem: `the address must have the form ${expected}` }
}

/** Returns restic's `--repo` for the repository `name` of a target. */
export function repositoryUrl(address: S3Address | SftpAddress, name: string): string {
  if (address.kind === 's3') return `s3:${address.url}/${name}`
  const user = address.user === null ? '' : `${address.user}@`
  return `sftp://${user.replaceAll(/@(?!$)/g, '%40')}${formatHostPort(address)}/${address.path}/${name}`
}

/** The variables from which restic reads the credentials of an S3 server. */
export type S3Credentials = Readonly<Record<string, string>>

const s3Variables: Readonly<Record<string, string>> = {
  accesskeyid: 'AWS_ACCESS_KEY_ID',
  accesskey: 'AWS_ACCESS_KEY_ID',
  secretaccesskey: 'AWS_SECRET_ACCESS_KEY',
  secretkey: 'AWS_SECRET_ACCESS_KEY',
  sessiontoken: 'AWS_SESSION_TOKEN',
  region: 'AWS_DEFAULT_REGION',
  defaultregion: 'AWS_DEFAULT_REGION',
}

const certificatePattern = /-----BEGIN CERTIFICATE-----[\s\w+/=]+-----END CERTIFICATE-----/g

/** Returns the PEM certificates in the secret of an S3 target: the only CAs that it trusts. Empty without any. */
export const certificatesIn = (secret: string): string =>
  (secret.match(certificatePattern) ?? []).map((pem) => `${pem}\n`).join('')

/**
 * Reads the secret of an S3 target: an env file, one profile of `~/.aws/credentials`, a JSON object,
 * or `ID:SECRET`. Other variables are ignored, so a secret cannot make restic run a command. A secret
 * with nothing but certificates has no variables.
 */
export function parseS3Credentials(
  text: string,
): { readonly variables: S3Credentials } | AddressProblem {
  const variables: Record<string, string> = {}
  const rest = text.replaceAll(certificatePattern, '').trim()
  if (rest === '' && certificatesIn(text) !== '') return { variables }
  for (const [key, value] of entriesOf(rest)) {
    const name = key.toLowerCase().replaceAll(/^aws|_/g, '')
    const variable = Object.hasOwn(s3Variables, name) ? s3Variables[name] : undefined
    if (variable !== undefined && /^[!-~]+$/.test(value)) variables[variable] ??= value
  }
  if ('AWS_ACCESS_KEY_ID' in variables && 'AWS_SECRET_ACCESS_KEY' in variables) return { variables }
  return {
    problem: 'the secret must have the lines AWS_ACCESS_KEY_ID=… and AWS_SECRET_ACCESS_KEY=…',
  }
}

function entriesOf(text: string): (readonly [string, string])[] {
  const json = tryParseJson(text)
  if (isJsonObject(json)) {
    return Object.entries(json).map(([key, value]) => [key, typeof value === 'string' ? value : ''])
  }
  const [, id, secret] = /^([^\s:=]+)[:\s]+(\S+)$/.exec(text) ?? []
  if (id !== undefined && secret !== undefined) {
    return Object.entries({ accessKey: id, secretKey: secret })
  }
  const lines = text.matchAll(
    /^[ \t]*(?:export +)?(\w+) *[=:] *(["']?)(\S*?)\2(?:[ \t]+#.*)?[ \t\r]*$/gm,
  )
  return [...lines].map(([, key = '', , value = '']) => [key, value])
}
