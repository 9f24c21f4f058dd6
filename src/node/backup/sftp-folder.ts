// Flushes files on an SFTP server with `fsync@openssh.com` (OpenSSH's PROTOCOL, section 4.6). The packets
// are those of draft-ietf-secsh-filexfer-02. A server without that extension decides when it writes.
import { posix } from 'node:path'
import { duplexPair, type Duplex } from 'node:stream'
import { describeFault } from '#mesh/base/mesh-error.ts'
import { commitFile, commitRemoval, type DurableFolder } from './durable-folder.ts'

const requests = { init: 1, open: 3, close: 4, lstat: 7, remove: 13, rename: 18, extended: 200 }
const interceptedRequests = new Set([
  requests.init,
  requests.remove,
  requests.rename,
  requests.extended,
])
const responses = { version: 2, status: 101, handle: 102, attrs: 105 }
const statuses = { ok: 0, denied: 3, failure: 4, unsupported: 8 }
const openModes = { read: 1, write: 2 }
const fsyncExtension = 'fsync@openssh.com'
/** Largest SFTP packet that is accepted: four times the limit of OpenSSH. */
const maxPacketBytes = 1 << 20

/** Encodes a uint32, or a string after its length. */
function field(value: number | string | Buffer): Buffer {
  const bytes = typeof value === 'number' ? Buffer.alloc(0) : Buffer.from(value)
  const head = Buffer.alloc(4)
  head.writeUInt32BE(typeof value === 'number' ? value : bytes.length)
  return Buffer.concat([head, bytes])
}

/**
 * Encodes an SFTP packet: its length, a type, and the fields, of which the first is the request's
 * id.
 */
function encode(type: number, ...fields: readonly (number | string | Buffer)[]): Buffer {
  return field(Buffer.concat([Buffer.of(type), ...fields.map(field)]))
}

const idOf = (packet: Buffer): number => packet.readUInt32BE(5)

/** Reads the fields after the id, as far as they are strings. */
function* stringsOf(packet: Buffer): Generator<Buffer, undefined> {
  for (let at = 9; at + 4 <= packet.length;) {
    yield packet.subarray(at + 4, (at += 4 + packet.readUInt32BE(at)))
  }
}

/**
 * Throws unless an SFTP response has one of the `allowed` statuses.
 *
 * @throws Unless the response is one of these statuses.
 */
function requireStatus(response: Buffer, what: string, allowed = [statuses.ok]): void {
  const status = response[4] === responses.status ? response.readUInt32BE(9) : -1
  if (!allowed.includes(status)) throw new Error(`the SFTP server cannot ${what}: status ${status}`)
}

function onPackets(stream: Duplex, listener: (packet: Buffer) => void): void {
  let rest: Buffer = Buffer.alloc(0)
  stream.on('data', (chunk: Buffer) => {
    rest = rest.length === 0 ? chunk : Buffer.concat([rest, chunk])
    while (rest.length >= 4) {
      const bytes = 4 + rest.readUInt32BE()
      if (bytes < 9 || bytes > maxPacketBytes) return void stream.destroy()
      if (rest.length < bytes) return
      listener(rest.subarray(0, bytes))
      rest = rest.subarray(bytes)
    }
  })
}

/**
 * A `DurableFolder` over one connection to an SFTP server. The connection carries its own requests,
 * and after `attach` also restic's.
 */
export class SftpFolder implements DurableFolder {
  readonly #server: Duplex
  readonly #root: string
  readonly #pending = new Map<number, PromiseWithResolvers<Buffer>>()
  /** The server's first packet, which lists its extensions. */
  readonly #version = Promise.withResolvers<Buffer>()
  #client: Duplex | undefined
  /**
   * The id of the next request. It counts down, because restic's ids on the same connection count
   * up.
   */
  #nextId = 2 ** 32 - 1

  /**
   * Starts an SFTP session on the stream `server`.
   *
   * @param root - The start of relative paths, which may itself be relative to the user's home.
   */
  constructor(server: Duplex, root = '') {
    this.#server = server
    this.#root = root
    this.#version.promise.catch(() => {})
    onPackets(server, (packet) => {
      const waiting =
        packet[4] === responses.version ? this.#version : this.#pending.get(idOf(packet))
      if (waiting === undefined) forward(packet, server, this.#client)
      else waiting.resolve(packet)
    })
    server
      .once('end', () => server.destroy())
      .once('close', () => {
        for (const { reject } of [this.#version, ...this.#pending.values()]) {
          reject(connectionEnded())
        }
        this.#client?.end().resume()
      })
    server.write(encode(requests.init, 3))
  }

  async flush(path: string, kind: 'file' | 'folder'): Promise<void> {
    if (!(await this.#version.promise).includes(fsyncExtension)) return
    const open = (mode: number) => this.#call(requests.open, this.#pathOf(path), mode, 0)
    // Windows flushes only a file that is open for writing.
    let opened = await open(kind === 'file' ? openModes.write : openModes.read)
    if (kind === 'file' && opened[4] !== responses.handle) opened = await open(openModes.read)
    const [handle] = opened[4] === responses.handle ? stringsOf(opened) : []
    // Not every server can open or flush a folder.
    if (handle === undefined) {
      return kind === 'file' ? requireStatus(opened, `open ${path}`, []) : undefined
    }
    const flushed = await this.#call(requests.extended, fsyncExtension, handle)
    await this.#call(requests.close, handle)
    const { ok, denied, unsupported } = statuses
    if (kind === 'file') requireStatus(flushed, `flush ${path}`, [ok, denied, unsupported])
  }

  async rename(from: string, to: string): Promise<void> {
    const found = await this.#call(requests.lstat, this.#pathOf(to))
    if (found[4] === responses.attrs) throw new Error(`${to} exists already`)
    const renamed = await this.#call(requests.rename, this.#pathOf(from), this.#pathOf(to))
    requireStatus(renamed, `rename ${from}`)
  }

  async remove(path: string): Promise<void> {
    await this.#call(requests.remove, this.#pathOf(path))
  }

  /**
   * Returns a stream over which restic uses this connection. restic renames each file that it has
   * written, and gets the response only once the file is flushed.
   */
  attach(): Duplex {
    const [client, theirs] = duplexPair()
    for (const end of [client, theirs]) end.on('error', () => {})
    this.#client = client
    if (this.#server.destroyed) client.end()
    client.once('end', () => this.#server.end())
    onPackets(client, (packet) => {
      if (!interceptedRequests.has(packet[4] ?? 0)) return forward(packet, client, this.#server)
      void this.#intercept(packet)
        .catch((error: unknown) =>
          encode(responses.status, idOf(packet), statuses.failure, describeFault(error), ''),
        )
        .then((response) => client.writable && client.write(response))
    })
    return theirs
  }

  async #intercept(packet: Buffer): Promise<Buffer> {
    if (packet[4] === requests.init) return this.#version.promise
    const words = [...stringsOf(packet)].map(String)
    const isExtended = packet[4] === requests.extended
    if (isExtended && words[0] !== 'posix-rename@openssh.com') return this.#exchange(packet)
    const [from = '', to] = words.slice(Number(isExtended))
    let response = packet
    const send = async (): Promise<void> => void (response = await this.#exchange(packet))
    await (to === undefined
      ? send().then(() => commitRemoval(this, from))
      : commitFile(this, from, to, send))
    return response
  }

  #pathOf(path: string): string {
    return posix.join(this.#root, path)
  }

  async #call(type: number, ...fields: readonly (number | string | Buffer)[]): Promise<Buffer> {
    await this.#version.promise
    return this.#exchange(encode(type, this.#nextId--, ...fields))
  }

  async #exchange(packet: Buffer): Promise<Buffer> {
    if (!this.#server.writable) throw connectionEnded()
    const waiting = Promise.withResolvers<Buffer>()
    this.#pending.set(idOf(packet), waiting)
    this.#server.write(packet)
    return await waiting.promise.finally(() => this.#pending.delete(idOf(packet)))
  }
}

const connectionEnded = (): Error => new Error('the SFTP connection has ended')

function forward(packet: Buffer, from: Duplex, to: Duplex | undefined): void {
  if (to?.writable !== true || to.write(packet) || from.isPaused()) return
  from.pause()
  to.once('drain', () => from.resume())
}
