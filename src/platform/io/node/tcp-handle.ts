import type { Server, Socket } from 'node:net'
import { getSystemErrorName } from 'node:util'
import { plainHost } from '#mesh/base/host-port.ts'
import type { Address } from '../loop.ts'

/**
 * The libuv TCP handle under a `net.Socket`. The `node` engine uses it directly, because Node's
 * stream layer costs a short connection more than the kernel does. Methods return 0 or a negative
 * errno.
 *
 * This is a private API of Node: `process.binding`, `_handle` and everything below. All use of it
 * is declared in this file. The Node version is pinned, and `node-loop.test.ts` exercises all of
 * it.
 */
export interface TcpHandle {
  /** The socket's descriptor. Negative while the handle has none. */
  readonly fd: number
  /** The number of written bytes that the kernel has not accepted yet. */
  readonly writeQueueSize: number
  reader: HandleReader
  onread: (this: TcpHandle) => Uint8Array | undefined
  /** Called for each accepted connection. Only a server's handle has it. */
  onconnection: (errno: number | undefined, client: TcpHandle) => void
  open(fd: number): number
  connect(request: UvRequest, host: string, port: number): number
  connect6(request: UvRequest, host: string, port: number): number
  useUserBuffer(buffer: Uint8Array): void
  readStart(): number
  readStop(): number
  writev(request: UvRequest, chunks: readonly Uint8Array[], areBuffers: true): number
  shutdown(request: UvRequest): number
  getpeername(into: SockName): number
  getsockname(into: SockName): number
  setNoDelay(isOn: boolean): number
  setKeepAlive(
    isOn: boolean,
    delaySeconds: number,
    intervalSeconds?: number,
    count?: number,
  ): number
  /** Closes with RST. The handle stays open if it has no descriptor or a shutdown is pending. */
  reset(): number
  close(): void
}

/** Receives the reads of a handle. */
export interface HandleReader {
  /**
   * Handles `length` bytes that were read into the current buffer. Returns the buffer for the next
   * read if that changes. The reader must keep it alive.
   */
  onRead(length: number): Uint8Array | undefined
  /** Reading has ended, with `EOF` or an errno name. */
  onReadEnd(code: string): void
}

/**
 * Called when a libuv request completes. Receives null on success, or an errno name. That is
 * `ECANCELED` if the handle was closed.
 */
export type RequestCallback = (code: string | null) => void

interface UvRequest {
  oncomplete: (status: number) => void
  /** Keeps the chunks alive while libuv has their addresses. */
  chunks?: readonly Uint8Array[]
}

interface SockName {
  address?: string
  port?: number
}

interface Bindings {
  readonly tcp_wrap: {
    readonly TCP: new (type: number) => TcpHandle
    readonly TCPConnectWrap: new () => UvRequest
    readonly constants: { readonly SOCKET: number }
  }
  readonly stream_wrap: {
    readonly ShutdownWrap: new () => UvRequest
    readonly WriteWrap: new () => UvRequest
    /** Where Node stores the result of the last read or write. */
    readonly streamBaseState: Int32Array
    readonly kReadBytesOrError: number
    readonly kLastWriteWasAsync: number
  }
}

let cachedBindings: ReturnType<typeof loadBindings> | null = null

/**
 * Returns Node's internal TCP and stream bindings, and loads them on first use. `process.binding`
 * is deprecated (DEP0111) and throws under `--permission`. So it is called only when the first
 * connection needs it, and never in a process that uses io_uring or only listens.
 */
const bindings = () => (cachedBindings ??= loadBindings())

function loadBindings() {
  const node = process as unknown as {
    binding<Key extends keyof Bindings>(key: Key): Bindings[Key]
  }
  const { TCP, TCPConnectWrap, constants } = node.binding('tcp_wrap')
  const { ShutdownWrap, WriteWrap, streamBaseState, kReadBytesOrError, kLastWriteWasAsync } =
    node.binding('stream_wrap')
  function onRead(this: TcpHandle): Uint8Array | undefined {
    const result = streamBaseState[kReadBytesOrError] ?? 0
    if (result > 0) return this.reader.onRead(result)
    if (result < 0) this.reader.onReadEnd(result === UV_EOF ? 'EOF' : getSystemErrorName(result))
    return undefined
  }
  const wasWriteAsync = (): boolean => streamBaseState[kLastWriteWasAsync] !== 0
  return { TCP, TCPConnectWrap, constants, ShutdownWrap, WriteWrap, onRead, wasWriteAsync }
}

const UV_EOF = -4095

/** Creates a handle. It gets a descriptor when it connects. */
export function createHandle(): TcpHandle {
  const { TCP, constants } = bindings()
  return new TCP(constants.SOCKET)
}

/**
 * Creates a handle that owns an existing socket.
 *
 * @throws Error if libuv rejects the descriptor.
 */
export function openHandle(fd: number): TcpHandle {
  const handle = createHandle()
  const code = errorCodeOf(handle.open(fd))
  if (code !== null) throw new Error(`cannot open descriptor ${fd} as a TCP socket: ${code}`)
  return handle
}

/** Returns the handle of a socket or server, or null once that is closed. */
export function handleOf(socket: Socket | Server): TcpHandle | null {
  const { _handle: handle } = socket as unknown as { readonly _handle: TcpHandle | null }
  return handle
}

/** Directs reads into `buffer` and reports them to `reader`. They begin with `readStart`. */
export function attachReader(handle: TcpHandle, buffer: Uint8Array, reader: HandleReader): void {
  handle.reader = reader
  handle.onread = bindings().onRead
  handle.useUserBuffer(buffer)
}

/**
 * Connects to an IP address. Returns the errno name of an immediate failure, or null and calls
 * `done` later.
 */
export function connectHandle(
  handle: TcpHandle,
  { host, port }: Address,
  done: RequestCallback,
): string | null {
  const request = withCallback(new (bindings().TCPConnectWrap)(), done)
  return errorCodeOf(handle[host.includes(':') ? 'connect6' : 'connect'](request, host, port))
}

/** Writes the chunks. `done` is called synchronously if the kernel accepts all of them or fails. */
export function writeHandle(
  handle: TcpHandle,
  chunks: readonly Uint8Array[],
  done: RequestCallback,
): void {
  const { WriteWrap, wasWriteAsync } = bindings()
  const request = withCallback(new WriteWrap(), done)
  request.chunks = chunks
  const result = handle.writev(request, chunks, true)
  if (result !== 0 || !wasWriteAsync()) done(errorCodeOf(result))
}

/** Sends FIN. `done` is called synchronously if the socket is not connected. */
export function shutDownHandle(handle: TcpHandle, done: RequestCallback): void {
  const result = handle.shutdown(withCallback(new (bindings().ShutdownWrap)(), done))
  if (result !== 0) done(errorCodeOf(result))
}

/** Returns the remote or local address. The host is empty if the call fails. */
export function addressOf(handle: TcpHandle, method: 'getpeername' | 'getsockname'): Address {
  const name: SockName = {}
  handle[method](name)
  return { host: plainHost(name.address), port: name.port ?? 0 }
}

function withCallback(request: UvRequest, done: RequestCallback): UvRequest {
  request.oncomplete = (status) => done(errorCodeOf(status))
  return request
}

const errorCodeOf = (result: number): string | null =>
  result < 0 ? getSystemErrorName(result) : null
