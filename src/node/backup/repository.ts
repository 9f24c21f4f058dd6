// How restic reaches one repository of a target, and the passwords.

import { createHmac, randomBytes } from 'node:crypto'
import { open, unlink } from 'node:fs/promises'
import type { Duplex } from 'node:stream'
import { withTimeout } from '#mesh/base/clock.ts'
import { runProgram } from '#platform/runtime/run-program.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { describeFault, MeshError } from '#mesh/base/mesh-error.ts'
import type { RepositoryAccess } from '#model/backup/access.ts'
import {
  parseS3Credentials,
  parseTargetAddress,
  repositoryUrl,
  type SftpAddress,
} from '#model/backup/address.ts'
import type { NodeStreams } from '../streams/node-streams.ts'
import { openPipe } from '../streams/pipe.ts'
import { requireProgram } from './program.ts'
import { storeService } from './store.ts'

/** Everything that is needed to read and write one repository. Never log it. */
export interface Repository {
  /** The target's address; see `parseTargetAddress`. */
  readonly address: string
  /** The repository's path below that address. */
  readonly name: string
  /** Its own password; see `repositoryPassword`. */
  readonly password: string
  /** The content of the target's secret: S3 credentials, or a private SSH key. */
  readonly secret: string | null
  /** For SFTP: the result of `scanHostKeys`. */
  readonly hostKeys?: readonly string[] | undefined
  /** For a node: opens a stream to its store. `addsData` makes it watch its free space. */
  readonly connect?: (addsData: boolean, signal: AbortSignal) => Promise<Duplex>
}

/** Converts what the catalog grants a node. */
export function toRepository(
  access: RepositoryAccess,
  streams: Pick<NodeStreams, 'open'>,
): Repository {
  const { Address: address, Repository: name, Password: password, Credentials, HostKeys } = access
  const secret = Credentials === undefined ? null : Buffer.from(Credentials, 'base64').toString()
  const repository = { address, name, password, secret, hostKeys: HostKeys?.split('\n') }
  const { StoreNode } = access
  if (StoreNode === undefined) return repository
  return {
    ...repository,
    connect: (addsData, signal) =>
      streams.open(
        StoreNode,
        storeService,
        { repository: name, ...(addsData && { adds: '1' }) },
        signal,
      ),
  }
}

/** Returns 160 random bits, as hexadecimal digits in groups that are easy to copy by hand. */
export const newTargetPassword = (): string =>
  Array.from({ length: 5 }, () => randomBytes(4).toString('hex')).join('-')

/**
 * Derives the password of one repository, which reveals neither the target's nor any other.
 * Existing backups and docs/backup.md depend on this formula: HMAC-SHA-256 of the name, in hexadecimal.
 */
export const repositoryPassword = (targetPassword: string, name: string): string =>
  createHmac('sha256', targetPassword).update(name).digest('hex')

/**
 * Reads the public keys of an SSH server, as `TYPE BASE64`. They are stored with the target, and later
 * connections accept no others.
 *
 * @throws MeshError `backup/failed` if the server does not respond, or `backup/program-missing`.
 */
export async function scanHostKeys({ host, port }: SftpAddress): Promise<string[]> {
  const args = ['-T', '15', '-p', String(port), host]
  const limits = { timeoutMs: 30_000, maxOutputBytes: 65_536 }
  const { output } = await runProgram(await requireProgram('ssh-keyscan'), args, limits)
  const keys = [...String(output).matchAll(/^[^#\s]+ (\S+ \S+)$/gm)].map(([, key = '']) => key)
  if (keys.length > 0) return keys.toSorted()
  throw failure(`no SSH server responds on ${host}, port ${port}`)
}

/** The options and variables of restic for one repository. They are valid until disposal. */
export interface ResticSettings extends AsyncDisposable {
  readonly args: readonly string[]
  readonly env: Readonly<Record<string, string>>
  /** For SFTP: the file with the errors of ssh. restic may exit before it has copied them. */
  readonly sshLog: string | null
}

const connectTimeoutMs = 20_000

const failure = (reason: string): MeshError => new MeshError({ code: 'backup/failed', reason })

/**
 * Prepares one run of restic. Only `env` and files in memory hold passwords and keys.
 *
 * @throws MeshError `backup/failed` for an unusable address or secret, or `backup/program-missing`.
 */
export async function prepareRestic(
  repository: Repository,
  addsData: boolean,
): Promise<ResticSettings> {
  const { name, secret, connect } = repository
  const address = parseTargetAddress(repository.address)
  if ('problem' in address) throw failure(address.problem)
  await using files = new AsyncDisposableStack()
  const args: string[] = []
  let sshLog: string | null = null
  const env = {
    RESTIC_PASSWORD: repository.password,
    RESTIC_REPOSITORY: address.kind === 'node' ? `rclone:${name}` : repositoryUrl(address, name),
  }
  if (address.kind === 's3') {
    // Without a secret, restic uses the role of a cloud instance.
    const credentials = secret === null ? { variables: {} } : parseS3Credentials(secret)
    if ('problem' in credentials) throw failure(credentials.problem)
    Object.assign(env, credentials.variables)
  } else if (address.kind === 'sftp') {
    sshLog = await memoryFile('', files)
    const words = await sshCommand(address, repository, sshLog, files)
    args.push(...commandOption('sftp.command', words.map((word) => `'${word}'`).join(' ')))
  } else {
    if (connect === undefined) throw failure(`${address.node} is not a node of this cluster`)
    const { signal } = files.adopt(new AbortController(), (it) => it.abort())
    const stream = await awaitStore(address.node, connect(addsData, signal))
    const pipe = files.use(await openPipe(() => Promise.resolve(stream)))
    args.push(...commandOption('rclone.program', pipe.command))
  }
  const kept = files.move()
  return { args, env, sshLog, [Symbol.asyncDispose]: () => kept.disposeAsync() }
}

/** restic reads `-o` as a line of CSV, and then splits the value as a shell does. */
const commandOption = (option: string, command: string): string[] => [
  '-o',
  `"${option}=${command.replaceAll('"', '""')}"`,
]

/** Connects before restic starts, because restic would not report why a store refuses. */
async function awaitStore(node: string, stream: Promise<Duplex>): Promise<Duplex> {
  try {
    return await withTimeout(systemClock, connectTimeoutMs, stream, () => {
      throw new Error('no response')
    })
  } catch (error) {
    throw failure(`the target's node ${node} is not usable: ${describeFault(error)}`)
  }
}

async function sshCommand(
  { user, host, port }: SftpAddress,
  { secret, hostKeys = [] }: Repository,
  log: string,
  files: AsyncDisposableStack,
): Promise<string[]> {
  if (secret === null) throw failure('an SFTP target needs a secret with a private SSH key')
  const knownHosts = hostKeys.map((key) => `target ${key}\n`).join('')
  const options = {
    // OpenSSH rejects a key without a final newline.
    IdentityFile: await memoryFile(`${secret.replaceAll('\r', '').trim()}\n`, files),
    IdentitiesOnly: 'yes',
    UserKnownHostsFile: await memoryFile(knownHosts, files),
    GlobalKnownHostsFile: '/dev/null',
    HostKeyAlias: 'target',
    StrictHostKeyChecking: 'yes',
    UpdateHostKeys: 'no',
    BatchMode: 'yes',
    ConnectTimeout: '20',
    ServerAliveInterval: '30',
    LogLevel: 'ERROR',
    Port: String(port),
    ...(user !== null && { User: user }),
  }
  const flags = Object.entries(options).map(([key, value]) => `-o${key}=${value}`)
  return [await requireProgram('ssh'), '-F', '/dev/null', '-E', log, ...flags, host, '-s', 'sftp']
}

/** Returns a path to `text`. The file is on a tmpfs and has no name, so a crash leaves nothing. */
async function memoryFile(text: string, files: AsyncDisposableStack): Promise<string> {
  const path = `/dev/shm/meshd-${randomBytes(12).toString('hex')}`
  const file = files.use(await open(path, 'wx', 0o600))
  await unlink(path)
  await file.writeFile(text)
  return `/proc/${process.pid}/fd/${file.fd}`
}
