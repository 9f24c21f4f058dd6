// Fuzzes both HTTP/2 codecs inside the whole proxy, on in-memory streams. No input may throw or leak,
// the proxy must write only valid frames, and what reaches an HTTP/1.1 task must be valid to llhttp.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import type { Random } from '#mesh/base/random.ts'
import { AccessLog } from '#ingress/proxy/access-log.ts'
import { FrameReader } from '#ingress/http/h2/frame-reader.ts'
import { clientPreface, frameFlags, frameTypes, settingIds } from '#ingress/http/h2/frame.ts'
import { HttpConnectionManager } from '#ingress/http/http-connection-manager.ts'
import { BucketTable } from '#ingress/middleware/bucket-table.ts'
import { RouteIndex } from '#ingress/upstream/route-index.ts'
import type { ClientStream, StreamHandler } from '#platform/io/byte-stream.ts'
import type { Loop, Slab } from '#platform/io/loop.ts'
import { SlabTable } from '#platform/io/slab-table.ts'
import { headroom } from '#platform/kernel/arena.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import {
  dataFrame,
  frame,
  headersFrame,
  literals,
  requestFields,
  settingsFrame,
  uint32,
} from '../src/ingress/http/h2/raw-peer.ts'
import { buildEdgeTable, httpRoute } from '../src/ingress/router/edge-table.ts'
import { testLoad } from '../src/ingress/test-load.ts'
import { mutate, pick } from '../support/fuzz-mutations.ts'
import { chunked, fuzzTest } from '../support/fuzz.ts'
import { Llhttp, withAsciiQuery } from './llhttp.ts'

/** The slabs and deferred actions of a loop. */
class MemoryLoop implements Pick<Loop, 'allocate' | 'wrap' | 'bytesOf' | 'release' | 'defer'> {
  readonly slabs = new SlabTable()
  readonly #deferred: (() => void)[] = []
  allocate = (length: number): Slab => this.wrap(Buffer.allocUnsafe(headroom + length))
  wrap = (bytes: Uint8Array): Slab => this.slabs.add(bytes, undefined, 0).slab
  bytesOf = (slab: Slab): Uint8Array => this.slabs.get(slab).memory
  release = (slab: Slab): void => this.slabs.release(this.slabs.get(slab))
  defer = (action: () => void): void => void this.#deferred.push(action)

  run(): void {
    while (this.#deferred.length > 0) this.#deferred.shift()?.()
  }
}

class MemoryStream implements ClientStream {
  readonly scheme = 'http'
  readonly remoteAddress = { host: '192.0.2.1', port: 40_000 }
  readonly localAddress = { host: '192.0.2.9', port: 80 }
  readonly ackedBytes = 0
  readonly sent: Buffer[] = []
  isOpen = true
  readonly #loop: MemoryLoop
  #handler: StreamHandler | null = null

  constructor(loop: MemoryLoop) {
    this.#loop = loop
  }

  setHandler = (handler: StreamHandler): void => void (this.#handler = handler)
  pause = (): void => {}
  resume = this.pause
  shutdown = this.pause
  reset = (): void => void (this.isOpen = false)
  resetAfterFlush = this.reset
  close = this.reset

  send(slab: Slab, offset: number, length: number): boolean {
    this.sent.push(Buffer.from(this.#loop.bytesOf(slab).subarray(offset, offset + length)))
    this.#loop.release(slab)
    return true
  }

  receive(bytes: Uint8Array): void {
    if (this.isOpen) {
      this.#handler?.onReceive(this, this.#loop.wrap(Buffer.from(bytes)), 0, bytes.length)
    }
    this.#loop.run()
  }
}

/**
 * Runs a proxy with one HTTP/2 client, and checks that nothing is left over when it stops.
 *
 * @returns Whether a request has reached a task, and no connection has failed.
 */
function withProxy(
  scheme: 'http' | 'h2c',
  random: Random,
  run: (client: MemoryStream, tasks: MemoryStream[]) => void,
): boolean {
  const loop = new MemoryLoop()
  const routes = new RouteIndex(systemClock)
  routes.replace(tables[scheme])
  const tasks: MemoryStream[] = []
  const manager = new HttpConnectionManager({
    loop: loop as unknown as Loop,
    routes,
    clock: systemClock,
    random,
    accessLog: new AccessLog(systemClock, () => {}),
    load,
    onGatewayError: () => {},
    buckets,
    onRouteError: () => {},
    keyAuthorizationOf: () => undefined,
    dialer: {
      isReachable: () => true,
      dial: (_endpoint, _request, handler) => {
        const task = new MemoryStream(loop)
        tasks.push(task)
        handler.onOpen(task)
        return () => {}
      },
    },
  })
  manager.onRoutesChanged()
  const client = new MemoryStream(loop)
  const listener = routes.listener(80) ?? assert.fail()
  manager.serve({ stream: client, listener, trustedProxies: new Set(), isHttp2: true }, () => {})
  try {
    client.receive(Buffer.concat([clientPreface, settings]))
    run(client, tasks)
  } finally {
    manager.stop()
  }
  loop.run()
  assert.equal(loop.slabs.size, 0)
  const { slots, headBytes } = load.report()
  assert.deepEqual({ slots, headBytes }, { slots: 0, headBytes: 0 })
  assert.ok(manager.counts().http.every(({ inFlight }) => inFlight === 0))
  const types = typesOf(Buffer.concat(client.sent))
  if (scheme === 'h2c') {
    for (const { sent } of tasks) {
      types.push(...typesOf(Buffer.concat(sent).subarray(clientPreface.length)))
    }
  }
  return tasks.length > 0 && !types.includes(frameTypes.goAway)
}

function typesOf(bytes: Uint8Array): number[] {
  const reader = new FrameReader()
  const types: number[] = []
  for (let at = 0; at < bytes.length; at = reader.endsAt) {
    assert.equal(reader.read(bytes, at, bytes.length), 'complete')
    types.push(reader.type)
  }
  return types
}

const tableOf = (scheme: 'http' | 'h2c') =>
  buildEdgeTable(nodeId('here'), {
    entryPoints: [{ name: 'web', protocol: 'tcp', port: 80 }],
    http: [httpRoute('a.test', 'site')],
    upstreams: { site: { tasks: { a: '192.0.2.2:80' }, scheme } },
  })
const load = testLoad()
const buckets = new BucketTable(BucketTable.allocateMemory(1))
const tables = { http: tableOf('http'), h2c: tableOf('h2c') }
const settings = frame(frameTypes.settings, 0, 0)
const { endHeaders, endStream, padded, priority } = frameFlags

/** Frames that either side may send on a stream, after its head. */
const laterFrames = (id: number): Buffer[] => [
  dataFrame(id, 'abc', false),
  dataFrame(id, 'abc'),
  dataFrame(id, ''),
  frame(frameTypes.data, padded, id, Buffer.from('\x02abc\0\0')),
  headersFrame(id, [['x-sum', '1']]),
  frame(frameTypes.rstStream, 0, id, uint32(7)),
  frame(frameTypes.rstStream, 0, id, uint32(0)),
  frame(frameTypes.windowUpdate, 0, id, uint32(5)),
  frame(frameTypes.priority, 0, id, Buffer.alloc(5)),
  frame(frameTypes.windowUpdate, 0, 0, uint32(5)),
  frame(frameTypes.ping, 0, 0, Buffer.alloc(8)),
  settingsFrame(settingIds.initialWindowSize, 1),
  settingsFrame(settingIds.headerTableSize, 0),
]

const requestHeads = (id: number): Buffer[] => [
  headersFrame(id, [...requestFields(), ['cookie', 'a=1'], ['te', 'trailers'], ['cookie', 'b=2']]),
  headersFrame(id, [...requestFields('PUT', '/a?b'), ['content-length', '3']], false),
  headersFrame(id, [...requestFields('POST'), ['expect', '100-continue']], false),
  Buffer.concat([
    frame(frameTypes.headers, endStream | priority | padded, id, Buffer.alloc(6)),
    frame(frameTypes.continuation, endHeaders, id, literals(requestFields('HEAD'))),
  ]),
]

const responseHeads = (id: number): Buffer[] => [
  headersFrame(id, [[':status', '200']], false),
  headersFrame(
    id,
    [
      [':status', '200'],
      ['content-length', '3'],
    ],
    false,
  ),
  headersFrame(id, [[':status', '103']], false),
  headersFrame(id, [
    [':status', '204'],
    ['grpc-status', '5'],
  ]),
  frame(frameTypes.goAway, 0, 0, uint32(id, 0)),
]

/** Returns heads on the streams 1, 3 and 5 among other frames, of which a few may be damaged. */
function randomFrames(heads: (id: number) => Buffer[], random: Random): Buffer {
  const frames = [1, 3, 5].flatMap((id) => [
    pick(heads(id), random),
    ...Array.from({ length: random.below(4) }, () =>
      pick(laterFrames(pick([1, id, id], random)), random),
    ),
  ])
  return Buffer.concat(frames.map((each) => (random.below(12) === 0 ? damage(each, random) : each)))
}

/** Mutates the payload, and keeps the length consistent. */
function damage(bytes: Buffer, random: Random): Buffer {
  const payload = Buffer.from(bytes.subarray(9))
  if (payload.length > 0) {
    payload[random.below(payload.length)] = pick([0, 10, 13, 32, 58, 65, random.below(256)], random)
  }
  const changed = random.below(4) === 0 ? mutate([payload], random).subarray(0, 1000) : payload
  return frame(bytes.readUInt8(3), bytes.readUInt8(4), bytes.readUInt32BE(5), changed)
}

/** Each input runs a whole proxy, which costs more than a parser. */
const inputsFactor = 0.2
const llhttp = new Llhttp('request')
const response = Buffer.from('HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\nok')

test('survives any frames from a client, and forwards one request for each stream', (context) =>
  fuzzTest(
    context,
    {
      name: 'http2 client',
      corpus: [
        ...requestHeads(1),
        ...laterFrames(1).map((each) => Buffer.concat([requestHeads(1)[2] ?? settings, each])),
      ],
      make: (random) => randomFrames(requestHeads, random),
      decode: (bytes, random) =>
        withProxy('http', random, (client, tasks) => {
          const responded = new Set<MemoryStream>()
          for (const chunk of chunked(bytes, random)) {
            client.receive(chunk)
            const task = tasks.find((each) => !responded.has(each))
            if (task === undefined || random.below(2) === 0) continue
            responded.add(task)
            task.receive(response)
          }
          for (const { sent } of tasks) {
            const request = withAsciiQuery(Buffer.concat(sent).toString('latin1'))
            // llhttp knows a fixed set of methods, and the proxy forwards any token.
            if (!/^(GET|HEAD|PUT|POST) /.test(request)) continue
            const { messages, isRejected } = llhttp.read(Buffer.from(request, 'latin1'))
            assert.deepEqual([isRejected, messages.length], [false, 1])
          }
        }),
    },
    inputsFactor,
  ))

test('survives any frames from a task', (context) =>
  fuzzTest(
    context,
    {
      name: 'http2 task',
      corpus: laterFrames(1).map((each) => Buffer.concat([responseHeads(1)[0] ?? settings, each])),
      make: (random) => randomFrames(responseHeads, random),
      decode: (bytes, random) =>
        withProxy('h2c', random, (client, tasks) => {
          client.receive(Buffer.concat([1, 3, 5].map((id) => pick(requestHeads(id), random))))
          tasks[0]?.receive(settings)
          for (const chunk of chunked(bytes, random)) {
            tasks[0]?.receive(chunk)
            if (random.below(8) === 0) client.receive(pick(laterFrames(5), random))
          }
        }),
    },
    inputsFactor,
  ))
