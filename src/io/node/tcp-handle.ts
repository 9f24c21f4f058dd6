import type { Server, Socket } from 'node:net'
import { getSystemErrorName } from 'node:util'
import { plainHost } from '../../../mesh/base/host-port.ts'
import type { Address } from '../loop.ts'

/**
 * What a `Socket` of `node:net` stands on: a TCP stream of libuv, without the stream of Node's around
 * it, which costs a short connection more than the kernel does. Node promises nothing of it: all that
 * we count on stands here, the version is pinned, and the contract of the loop tries it.
 * Results are 0, or a negative errno.
 */
export interface TcpHandle {
  /** Negative while it has none. */
  readonly fd: number
  /** Of what it was given, so many bytes wait for the kernel. */
  readonly writeQueueSize: number
  reader: Reader
  onread: (this: TcpHandle) => Uint8Array | undefined
  /** Of a server's. */
  onconnection: (errno: number | undefined, client: TcpHandle) => void
  open(fd: number): number
  connect(request: Request, host: string, port: number): number
  connect6(request: Request, host: string, port: number): number
  useUserBuffer(room: Uint8Array): void
  readStart(): number
  readStop(): number
  writev(request: Request, pieces: readonly Uint8Array[], areBuffers: true): number
  shutdown(request: Request): number
  getpeername(into: Name): number
  getsockname(into: Name): number
  setNoDelay(isOn: boolean): number
  setKeepAlive(isOn: boolean, delaySeconds: number): number
  /** Closes it with RST. Without a descriptor, or before its FIN is confirmed, it would stay open. */
  reset(): number
  close(): void
}

export interface Reader {
  /** So many bytes were read. Where the next ones go, if elsewhere; the reader keeps that memory. */
  onRead(length: number): Uint8Array | undefined
  /** Nothing more is read: `EOF`, or the code of a failure. */
  onReadEnd(code: string): void
}

/** Null when all went well, else the code of the failure; `ECANCELED` once the handle is closed. */
export type Done = (code: string | null) => void

interface Request {
  oncomplete: (status: number) => void
  /** Kept from the collector while libuv has their addresses. */
  pieces?: readonly Uint8Array[]
}

interface Name {
  address?: string
  port?: number
}

interface Bindings {
  readonly tcp_wrap: {
    readonly TCP: new (type: number) => TcpHandle
    readonly TCPConnectWrap: new () => Request
    readonly constants: { readonly SOCKET: number }
  }
  readonly stream_wrap: {
    readonly ShutdownWrap: new () => Request
    readonly WriteWrap: new () => Request
    /** Where Node leaves what came of the last read or write. */
    readonly streamBaseState: Int32Array
    readonly kReadBytesOrError: number
    readonly kLastWriteWasAsync: number
  }
}

const node = process as unknown as { binding<Key extends keyof Bindings>(key: Key): Bindings[Key] }
const { TCP, TCPConnectWrap, constants } = node.binding('tcp_wrap')
const { ShutdownWrap, WriteWrap, streamBaseState, kReadBytesOrError, kLastWriteWasAsync } =
  node.binding('stream_wrap')
const endOfFile = -4095

/** It has no descriptor before it is dialled. */
export const newHandle = (): TcpHandle => new TCP(constants.SOCKET)

/** Of a connected socket, which is the handle's to close. */
export function handleOn(fd: number): TcpHandle {
  const handle = newHandle()
  const code = codeOf(handle.open(fd))
  if (code !== null) throw new Error(`descriptor ${fd} is no socket of ours: ${code}`)
  return handle
}

/** Null once it is closed. */
export function handleOf(socket: Socket | Server): TcpHandle | null {
  const { _handle: handle } = socket as unknown as { readonly _handle: TcpHandle | null }
  return handle
}

/** From `readStart` on. */
export function readInto(handle: TcpHandle, room: Uint8Array, reader: Reader): void {
  handle.reader = reader
  handle.onread = tellRead
  handle.useUserBuffer(room)
}

function tellRead(this: TcpHandle): Uint8Array | undefined {
  const result = streamBaseState[kReadBytesOrError] ?? 0
  if (result > 0) return this.reader.onRead(result)
  if (result < 0) this.reader.onReadEnd(result === endOfFile ? 'EOF' : getSystemErrorName(result))
  return undefined
}

/** To an IP address. The code of a failure that is known at once; else null, and `done` hears. */
export function dial(handle: TcpHandle, { host, port }: Address, done: Done): string | null {
  const request = requestOf(new TCPConnectWrap(), done)
  return codeOf(handle[host.includes(':') ? 'connect6' : 'connect'](request, host, port))
}

/** `done` hears at once, when the kernel takes or refuses it all. */
export function write(handle: TcpHandle, pieces: readonly Uint8Array[], done: Done): void {
  const request = requestOf(new WriteWrap(), done)
  request.pieces = pieces
  const result = handle.writev(request, pieces, true)
  if (result !== 0 || streamBaseState[kLastWriteWasAsync] === 0) done(codeOf(result))
}

/** FIN; `done` hears at once, when there is nobody to send it to. */
export function shutDown(handle: TcpHandle, done: Done): void {
  const result = handle.shutdown(requestOf(new ShutdownWrap(), done))
  if (result !== 0) done(codeOf(result))
}

/** Its host is empty when the kernel does not say. */
export function addressOf(handle: TcpHandle, ask: 'getpeername' | 'getsockname'): Address {
  const name: Name = {}
  handle[ask](name)
  return { host: plainHost(name.address), port: name.port ?? 0 }
}

function requestOf(request: Request, done: Done): Request {
  request.oncomplete = (status) => done(codeOf(status))
  return request
}

const codeOf = (result: number): string | null => (result < 0 ? getSystemErrorName(result) : null)
