// A manager's HTTP/2 session with one repository of a target, in restic's REST protocol. The server is
// rclone: on this node for S3 and SFTP, and otherwise on the target's node.

import { randomBytes } from 'node:crypto'
import { connect, type ClientHttp2Session, type ClientHttp2Stream } from 'node:http2'
import type { Http2Session, IncomingHttpHeaders, OutgoingHttpHeaders } from 'node:http2'
import { userInfo } from 'node:os'
import { duplexPair, PassThrough, type Duplex } from 'node:stream'
import { describeFault, isFault } from '#mesh/base/mesh-error.ts'
import type { S3Address, SftpAddress } from '#model/backup/address.ts'
import { toNodeError } from '#model/node-errors.ts'
import { deadline, untilAborted, withDeadline } from '#platform/runtime/deadline.ts'
import { readAtMost } from '#platform/runtime/read-at-most.ts'
import { runProgram } from '#platform/runtime/run-program.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { commitFile, uploadSuffix, type DurableFolder, type ListedFile } from './durable-folder.ts'
import { findFullError } from './full-target.ts'
import { requireProgram } from './program.ts'
import { connectTo, directAddressOf, inheritedVariables, s3VariablesOf } from './repository.ts'
import { caFilesOf, openSftpFolder, sshFilesOf, type Repository } from './repository.ts'
import { backupFault, interruption, soundsInterrupted } from './restic-errors.ts'
import { Restic } from './restic.ts'

/** The flow-control window of a stream. With the default of 64 KiB, a backup waits for round trips. */
const windowBytes = 4 << 20

/** The options of both of a proxy's sessions. `maxSessionMemory` is in MB. */
export const sessionOptions = {
  maxSessionMemory: 64,
  settings: {
    initialWindowSize: windowBytes,
    maxFrameSize: 1 << 18,
    maxConcurrentStreams: 16,
    enablePush: false,
  },
} as const

/** Gives a session's connection the window of two streams. */
export function widenWindow(session: Http2Session): void {
  session.once('connect', () => session.destroyed || session.setLocalWindowSize(2 * windowBytes))
}

/** Returns the arguments with which rclone serves restic's REST protocol on its standard input and output. */
export const serveArguments = (remote: string, isAppendOnly: boolean): string[] => [
  'serve',
  'restic',
  '--stdio',
  '--config=/dev/null',
  `--append-only=${isAppendOnly}`,
  remote,
]

/** The last line of a store's list of folders. Each other line is `NAME/`, as `rclone lsf` prints it. */
export const endOfFolders = '.\n'

/** The media type of a listing. */
export const listingType = 'application/vnd.x.restic.rest.v2'

/** Most files that one folder's listing may have. That many packs hold about 30 TB. */
const maxListedFiles = 2_000_000
const maxFolderListBytes = 16 << 20
const exitTimeoutMs = 1000
const unlockTimeoutMs = 30_000
const maxErrorLength = 300

/** The names of the files in one folder. It keeps 52 bits of each, so that a large folder needs little memory. */
export class FileNames {
  readonly #prefixes = new Set<number>()

  constructor(files: readonly ListedFile[] = []) {
    for (const { name } of files) this.add(name)
  }

  get size(): number {
    return this.#prefixes.size
  }

  add(name: string): void {
    this.#prefixes.add(Number.parseInt(name.slice(0, 13), 16))
  }

  has(name: string): boolean {
    return this.#prefixes.has(Number.parseInt(name.slice(0, 13), 16))
  }

  /** Counts the names that begin with these digits, of which there may be 13. */
  countWithPrefix(digits: string): number {
    const names = Array.from(this.#prefixes, (it) => it.toString(16).padStart(13, '0'))
    return names.filter((it) => it.startsWith(digits)).length
  }
}

/**
 * An HTTP/2 session with one repository, in restic's REST protocol. Disposal ends it, and its
 * rclone.
 */
export class TargetSession implements AsyncDisposable {
  /** Where uploads are flushed. Absent for S3, which does that itself, and for a stream to a store. */
  readonly folder: DurableFolder | undefined
  readonly #startServer: () => Duplex
  readonly #scope: AsyncDisposableStack
  readonly #endServer: () => Promise<string>
  readonly #closed = new AbortController()
  #session: ClientHttp2Session | undefined

  /**
   * @param server - The stream to the server, or a function that starts the server for the first request.
   * @param endServer - Ends the server, and resolves with its last error, if that is known.
   */
  constructor(
    server: Duplex | (() => Duplex),
    scope: AsyncDisposableStack,
    endServer: () => Promise<string>,
    folder?: DurableFolder,
  ) {
    this.folder = folder
    this.#scope = scope
    this.#endServer = endServer
    this.#startServer = typeof server === 'function' ? server : () => server
    if (typeof server !== 'function') this.#connect()
  }

  get #hasEnded(): boolean {
    return this.#session?.destroyed ?? this.#closed.signal.aborted
  }

  #connect(): ClientHttp2Session {
    if (this.#session !== undefined) return this.#session
    if (this.#hasEnded) throw interruption('the connection ended')

    const stream = this.#startServer()
    const session = connect('http://target', { ...sessionOptions, createConnection: () => stream })
    session.on('error', () => {}).once('close', () => this.#closed.abort())
    // After a reset during a write, the session waits for ever for its socket to finish, and never closes.
    stream.once('end', () => {
      session.destroy()
      stream.destroy()
    })
    widenWindow(session)
    return (this.#session = session)
  }

  /** Calls `listener` when the session has ended for any reason. */
  onClose(listener: () => void): void {
    if (this.#hasEnded) listener()
    else this.#closed.signal.addEventListener('abort', listener)
  }

  /** Starts a request. It emits `close` without `response` if it fails, or if the session has ended. */
  request(method: string, path: string, fields: OutgoingHttpHeaders = {}): ClientHttp2Stream {
    const head = { ...fields, ':method': method, ':path': path, accept: listingType }
    return this.#connect()
      .request(head, { endStream: method !== 'POST' })
      .on('error', () => {})
  }

  /** Sends a request without a body, and resolves with its status. That is 0 if there is no response. */
  async statusOf(method: 'HEAD' | 'GET' | 'DELETE', path: string): Promise<number> {
    return this.#hasEnded ? 0 : responseStatus(this.request(method, path).resume())
  }

  /** Whether the repository has a file outside `data`. Null if the target does not say. */
  async has(path: string): Promise<boolean | null> {
    await using stored = await this.folder?.local?.open(path).catch(() => undefined)
    if (stored !== undefined) return stored !== null

    const status = await this.statusOf('HEAD', `/${path}`)
    return status === 200 || (status === 404 ? false : null)
  }

  /**
   * Lists a folder, which may be missing. It reads the response in chunks, so that it never blocks for long.
   *
   * @throws MeshError `backup/failed` or `backup/interrupted` unless the whole listing has arrived.
   *   The session is then unusable.
   */
  async list(type: string, signal: AbortSignal): Promise<FileNames> {
    return this.#explained(signal, async () => {
      const files = await this.folder?.local?.list(type).catch(() => null)
      return files ? new FileNames(files) : readNames(this.request('GET', `/${type}/`))
    })
  }

  /**
   * Writes, reads and deletes a file among the locks, as each backup does. Its name is no id, so restic
   * ignores it.
   *
   * @throws MeshError `backup/failed` or `backup/interrupted`. The session is then unusable.
   */
  async tryLock(signal: AbortSignal): Promise<void> {
    const name = `check-${randomBytes(8).toString('hex')}`
    const path = `/locks/${name}`
    const write = () => this.request('POST', path, { 'content-length': name.length }).end(name)

    await this.#explained(signal, async () => {
      const written = await responseStatus(write().resume())
      const read = written === 200 ? await this.statusOf('GET', path) : 0
      // A write that has failed may have left the file.
      const deleted = await this.statusOf('DELETE', path)
      for (const [action, status] of Object.entries({ write: written, read, delete: deleted })) {
        if (status !== 200) throw new Error(`cannot ${action} a lock: status ${status}`)
      }
    })
  }

  /**
   * Adds a small file, which gets its name only once all of it is on the disk.
   *
   * @throws MeshError `backup/failed` or `backup/interrupted`. The session is then unusable.
   */
  async addFile(path: string, content: string | Buffer, signal: AbortSignal): Promise<void> {
    const { folder } = this
    const upload = folder ? `${path}-${randomBytes(6).toString('hex')}${uploadSuffix}` : path
    await this.#explained(signal, async () => {
      const fields = { 'content-length': Buffer.byteLength(content) }
      const status = await responseStatus(
        this.request('POST', `/${upload}`, fields).end(content).resume(),
      )
      if (status === 0) throw interruption('the connection ended')
      if (status !== 200) throw new Error(`cannot write ${path}: status ${status}`)
      if (folder) await commitFile(folder, upload, path)
    })
  }

  /** Runs requests. If they fail, it ends the server, whose error says more than a status. */
  async #explained<T>(signal: AbortSignal, requests: () => Promise<T>): Promise<T> {
    try {
      return await untilAborted(signal, requests)
    } catch (error) {
      const output = await this.#endServer()
      if (output !== '') {
        throw soundsInterrupted(output) ? interruption(output) : backupFault(output)
      }
      const { text, remedy } = toNodeError(error)
      throw isFault(error, 'backup/interrupted') ? error : backupFault(text, remedy)
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#session === undefined) this.#closed.abort()
    else this.#session.destroy()
    await this.#endServer()
    await this.#scope.disposeAsync()
  }
}

/**
 * Whether a repository has its configuration, and a snapshot whose id begins with these digits.
 *
 * @throws As `openTargetSession` and `TargetSession.list`.
 */
export async function findSnapshot(
  repository: Repository,
  id: string,
  signal: AbortSignal,
): Promise<boolean> {
  await using session = await openTargetSession(repository, 'read', signal)
  if ((await session.list('snapshots', signal)).countWithPrefix(id) === 0) return false
  return (await untilAborted(signal, () => session.has('config'))) === true
}

/** Resolves with the head of the response, which is empty if the request fails. */
export const responseOf = (request: ClientHttp2Stream): Promise<IncomingHttpHeaders> =>
  new Promise((resolve) => request.once('response', resolve).once('close', () => resolve({})))

const responseStatus = async (request: ClientHttp2Stream): Promise<number> =>
  Number((await responseOf(request))[':status'] ?? 0)

async function readNames(request: ClientHttp2Stream): Promise<FileNames> {
  const names = new FileNames()
  let tail = ''
  // Iterating can report a premature close after a complete response.
  request.setEncoding('latin1').on('data', (chunk: string) => {
    const text = tail + chunk
    for (const [, name = ''] of text.matchAll(/"([\da-f]{64})"/g)) names.add(name)
    if (names.size > maxListedFiles) request.destroy()
    tail = text.slice(-66)
  })
  const closed = new Promise((resolve) => request.once('close', resolve))
  const [status] = await Promise.all([responseStatus(request), closed])
  if (status === 0) throw interruption('the connection ended')
  if (status !== 200) throw new Error(`status ${status}`)
  if (names.size > maxListedFiles) throw new Error('the repository has too many files')
  if (!tail.trimEnd().endsWith(']')) throw new Error('the list of files is incomplete')
  return names
}

/**
 * Opens a session that can delete nothing but locks.
 *
 * @param signal - Ends only the attempt.
 * @param onFull - Gets the error of an S3 or SFTP server that has no room. rclone passes on only a status.
 * @throws MeshError `backup/program-missing` or `backup/failed`.
 */
export async function openTargetSession(
  repository: Repository,
  use: 'read' | 'add',
  signal: AbortSignal,
  onFull?: (reason: string) => void,
): Promise<TargetSession> {
  await using scope = new AsyncDisposableStack()
  const address = directAddressOf(repository)
  if (address === null) {
    const stream = await connectTo(repository, use, scope, signal)
    return new TargetSession(stream, scope.move(), () => Promise.resolve(''))
  }

  // For S3 and SFTP, an rclone on this node is the server.
  const { rclone, remote, flags, options } = await prepareRclone(address, repository, scope)
  const isFlushed = address.kind === 'sftp' && use === 'add'
  const folder = isFlushed ? await openSftpFolder(address, repository, scope) : undefined

  const [ours, theirs] = duplexPair()
  for (const end of [ours, theirs]) end.on('error', () => {})
  const input = theirs.pipe(new PassThrough())
  const stop = new AbortController()
  const exit = runProgram(rclone, [...serveArguments(remote, true), ...flags], {
    ...options,
    input,
    output: theirs,
    onErrors(text) {
      if (address.kind === 's3' && digestRefusal.test(text) && !needsDigest(address)) {
        digestUrls.add(address.url)
        stop.abort()
      }
      const line = findFullError(text)
      if (line !== null) onFull?.(withoutLogPrefix(line).slice(-maxErrorLength))
    },
    signal: stop.signal,
  })

  const errors = exit.then(({ errors }) => firstErrorOf(errors)).catch(() => '')
  void errors.then(() => theirs.end())
  const endServer = async (): Promise<string> => {
    // rclone exits at the end of its input, unless it is still connecting.
    theirs.unpipe().resume()
    input.end()
    return withDeadline(systemClock, exitTimeoutMs, () => errors).catch(() => {
      stop.abort()
      return errors
    })
  }
  return new TargetSession(ours, scope.move(), endServer, folder)
}

/**
 * Returns the names of the repositories in a listing of folders. It leaves out a name that meshd
 * cannot have written.
 */
const namesIn = (text: string): string[] => text.match(/^\w[\w.-]*?(?<!\.\d{10,})(?=\/$)/gm) ?? []

/**
 * Lists the repositories of a target.
 *
 * @param root - The target itself, as a repository with an empty name.
 * @throws MeshError `backup/program-missing` or `backup/failed`.
 */
export async function listFolders(root: Repository, signal: AbortSignal): Promise<string[]> {
  await using scope = new AsyncDisposableStack()
  const address = directAddressOf(root)
  if (address === null) {
    const stream = await connectTo(root, 'read', scope, signal)
    const text = String(await untilAborted(signal, () => readAtMost(stream, maxFolderListBytes)))
    if (text.endsWith(endOfFolders)) return namesIn(text)
    throw backupFault('the list of folders is incomplete')
  }
  const { rclone, remote, flags, options } = await prepareRclone(address, root, scope)
  const args = ['lsf', '--dirs-only', '--config=/dev/null', '--retries=1', ...flags, remote]
  const exit = await runProgram(rclone, args, {
    ...options,
    signal,
    maxOutputBytes: maxFolderListBytes,
  })
  if (exit.code === 0) return namesIn(String(exit.output))
  throw backupFault(firstErrorOf(exit.errors) || `rclone ${exit.ending}`)
}

/**
 * Deletes locks by their names.
 *
 * @throws If the target cannot be reached, or a lock stays.
 */
export async function removeLocks(repository: Repository, names: readonly string[]): Promise<void> {
  using limit = deadline(systemClock, unlockTimeoutMs)
  await using session = await openTargetSession(repository, 'read', limit.signal)
  for (const name of names) {
    const remove = () => session.statusOf('DELETE', `/locks/${name}`)
    const status = await untilAborted(limit.signal, remove)
    if (status !== 200 && status !== 404) throw new Error(`status ${status}`)
  }
}

/**
 * Lists a folder as a check of the target.
 *
 * @throws MeshError with the reason. rclone 1.60 gives only an address in memory for that of an S3
 *   server, so restic is then asked too.
 */
export async function checkTarget(
  session: TargetSession,
  repository: Repository,
  type: 'keys' | 'locks',
  signal: AbortSignal,
): Promise<FileNames> {
  try {
    return await session.list(type, signal)
  } catch (error) {
    if (describeFault(error).includes(')(0x')) await new Restic(repository, { signal }).exists()
    throw error
  }
}

/**
 * Tries what a worker's backup does first: it takes a lock through rclone.
 *
 * @throws MeshError `backup/program-missing`, `backup/failed` or `backup/interrupted`.
 */
export const checkWrites = (repository: Repository, signal: AbortSignal): Promise<void> =>
  writeToTarget(repository, 'read', signal, (session) => session.tryLock(signal))

/**
 * Runs `write` in a session of its own. If the server asks for `Content-MD5`, it runs it again in one that sends that.
 *
 * @throws As `openTargetSession` and `write`.
 */
export function writeToTarget<Result>(
  repository: Repository,
  use: 'read' | 'add',
  signal: AbortSignal,
  write: (session: TargetSession) => Promise<Result>,
): Promise<Result> {
  const attempt = async (): Promise<Result> => {
    await using session = await openTargetSession(repository, use, signal)
    return await write(session)
  }

  const knownCount = digestUrls.size
  return attempt().catch((error: unknown) =>
    digestUrls.size > knownCount ? attempt() : Promise.reject(error),
  )
}

interface RcloneRemote {
  readonly remote: string
  /**
   * rclone's flags for the target. They are flags because rclone refuses to start with an unknown
   * flag, but ignores an unknown variable.
   */
  readonly flags: readonly string[]
  readonly env: Readonly<Record<string, string>>
  /** The files that `flags` name. */
  readonly read?: readonly string[]
}

async function prepareRclone(
  address: S3Address | SftpAddress,
  repository: Repository,
  scope: AsyncDisposableStack,
) {
  const { path: rclone, version } = await requireProgram(
    address.kind === 's3' ? 'rclone' : 'rclone-sftp',
  )
  const {
    remote,
    flags,
    env,
    read = [],
  } = await (address.kind === 's3'
    ? s3Remote(address, repository, version, scope)
    : sftpRemote(address, repository, scope))
  const options = {
    env: { ...inheritedVariables(), ...env, HOME: '/nonexistent' },
    job: { access: 'none', hasNetwork: true, read },
  } as const
  // restic repeats a failed request itself.
  return { rclone, remote, flags: ['--contimeout=20s', '--low-level-retries=2', ...flags], options }
}

/** Returns the region in the host name of a known provider. restic asks the server for it, and rclone does not. */
export const regionOf = (hostname: string): string | undefined =>
  /^s3[.-](?:dualstack\.)?([a-z]+-[a-z\d-]+)\.(?:(?:amazonaws|backblazeb2|wasabisys|ionoscloud)\.com(?:\.cn)?|scw\.cloud|io\.cloud\.ovh\.(?:net|us))$/.exec(
    hostname,
  )?.[1]

/**
 * Matches an S3 server's refusal of an upload without `Content-MD5`. rclone 1.73 leaves out the
 * server's message (test/findings/rclone-drops-s3-error-message.sh).
 */
const digestRefusal = /Content-MD5|PutObject.* InvalidRequest: *$/im

/** The targets that have refused an upload without `Content-MD5`. The next session sends it. */
const digestUrls = new Set<string>()

/**
 * Whether uploads to an S3 target must have `Content-MD5`. A bucket with object lock requires it,
 * and rclone sends it only in a multipart upload. That takes three requests for each file, so it is
 * the default only at Amazon.
 */
const needsDigest = ({ url }: S3Address): boolean =>
  digestUrls.has(url) || /\.amazonaws\.com(?:\.cn)?$/.test(new URL(url).hostname)

/**
 * The variables that keep rclone 1.60 from asking for an upload by its version id. Cloudflare R2 returns
 * such an id but refuses it, and so does a bucket with versions if the key may not use them.
 */
const withoutVersionIds = { RCLONE_S3_NO_HEAD: 'true', RCLONE_CACHE_OBJECTS: 'false' }

async function s3Remote(
  address: S3Address,
  { name, secret }: Repository,
  rcloneVersion: string,
  files: AsyncDisposableStack,
): Promise<RcloneRemote> {
  const read = await caFilesOf(secret, files)
  const { origin, hostname, pathname } = new URL(address.url)
  const env = s3VariablesOf(secret)
  const region = env['AWS_DEFAULT_REGION'] ?? regionOf(hostname)
  // Without an endpoint, rclone follows Amazon's redirect to the region of the bucket.
  const server =
    origin === 'https://s3.amazonaws.com'
      ? ['--s3-provider=AWS']
      : ['--s3-provider=Other', `--s3-endpoint=${origin}`]
  return {
    remote: `:s3:${pathname.slice(1)}/${name}`,
    flags: [
      ...server,
      '--s3-env-auth',
      ...(needsDigest(address) ? ['--s3-upload-cutoff=0'] : []),
      ...(region === undefined ? [] : [`--s3-region=${region}`]),
      ...read.map((path) => `--ca-cert=${path}`),
    ],
    read,
    env: {
      ...env,
      RCLONE_S3_NO_CHECK_BUCKET: 'true',
      ...(rcloneVersion.startsWith('1.60.') && withoutVersionIds),
    },
  }
}

async function sftpRemote(
  { user, host, port, path }: SftpAddress,
  repository: Repository,
  files: AsyncDisposableStack,
): Promise<RcloneRemote> {
  const { key, knownHosts } = await sshFilesOf(repository, `[${host}]:${port}`, files)
  const options = {
    host: host.includes(':') ? `[${host}]` : host,
    port,
    user: user ?? userInfo().username,
    'key-file': key,
    'known-hosts-file': knownHosts,
    'disable-hashcheck': true,
    'set-modtime': false,
  }
  return {
    remote: `:sftp:${path}/${repository.name}`,
    flags: Object.entries(options).map(([option, value]) => `--sftp-${option}=${value}`),
    // Otherwise rclone tries to run commands on the server.
    env: { RCLONE_SFTP_SHELL_TYPE: 'none' },
    read: [key, knownHosts],
  }
}

/**
 * Matches the errors of rclone that say nothing about the target. rclone 1.53 logs the second at
 * each start without a home folder.
 * See `test/findings/rclone-logs-plugin-error-without-home.sh`.
 */
const harmlessError = /directory not found|error reading available plugins/

/** Removes the time and the level of a line of rclone, and the count of errors in its last line. */
const withoutLogPrefix = (line: string): string =>
  line.replace(
    /^[\d/: ]*(?:ERROR|CRITICAL|NOTICE)?[ :]*(?:Failed to restic(?: with \d+ errors: last error was)?: )?/,
    '',
  )

/** Returns rclone's most useful error. That is the first, because a later one is only a dump of a Go value. */
function firstErrorOf(errors: string): string {
  const entries = errors.split(/^(?=\d{4}\/\d\d\/\d\d |Error: )/m)
  const entry =
    entries.find((it) => /ERROR|Failed|^Error: /.test(it) && !harmlessError.test(it)) ?? ''
  const text = withoutLogPrefix(entry).replaceAll(/\s+/g, ' ')
  return text && `rclone: ${text.trim().slice(0, maxErrorLength)}`
}
