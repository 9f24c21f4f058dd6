// Fuzzes every decoder of `src/wire`.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import type { Json } from '#mesh/base/json.ts'
import { isFault, type FaultCode } from '#mesh/base/mesh-error.ts'
import { decodeJson, encodeJson, isRefused } from '#mesh/wire/frames.ts'
import { defaultIngressOptions } from '#model/labels/ingress-options.ts'
import type { ContainerRecord, NodeRecord, TaskRecord } from '#model/observed.ts'
import { failureKinds, latencyBoundsMs, noDatagramDrops } from '#wire/ingress-series.ts'
import {
  fromIngressSchema,
  toIngressSchema,
  type FromIngress,
  type ToIngress,
} from '#wire/ingress-message.ts'
import {
  decodeProxyHeader,
  encodeProxyHeader,
  type ProxyHeader,
} from '#ingress/listener/proxy-protocol.ts'
import { decodeContainerRecord, decodeNodeRecord, decodeTaskRecord } from '#wire/records.ts'
import {
  decodeCount,
  decodeOpen,
  encodeCount,
  encodeOpen,
  encodeTunnelFrame,
  frameHeaderBytes,
  frameType,
  maxFramePayloadBytes,
  type OpenPayload,
} from '#ingress/tunnel/tunnel-frame.ts'
import { chunked, fuzzTest, type FuzzTarget } from '../support/fuzz.ts'
import { copyingDecoder, type CopiedFrame } from '../support/io/tunnel-frames.ts'

/** Runs a decoder. Returns null if it throws the fault `code`; any other error fails the test. */
function decodeOrNull<T>(code: FaultCode, decode: () => T): T | null {
  try {
    return decode()
  } catch (error) {
    if (isFault(error, code)) return null
    throw error
  }
}

const open: OpenPayload = {
  task: 'web.1.abc',
  generation: 77,
  targetPort: 80,
  proxyProtocol: 'v2',
  client: { host: '192.0.2.7', port: 1024 },
  destination: { host: '2001:db8::1', port: 443 },
}

const opens: FuzzTarget = {
  name: 'OPEN',
  corpus: [
    encodeOpen(open),
    encodeOpen({ ...open, client: open.destination }),
    encodeOpen({ ...open, protocol: 'udp' }),
  ],
  decode: (bytes) => {
    const decoded = decodeOrNull('tunnel/malformed', () => decodeOpen(bytes))
    if (decoded === null) return false
    assert.deepEqual(decodeOpen(encodeOpen(decoded)), decoded)
    return true
  },
}

const frameCorpus = [
  encodeTunnelFrame(1, frameType.open, encodeOpen(open)),
  Buffer.concat([
    encodeTunnelFrame(1, frameType.data, Buffer.from('hello')),
    encodeTunnelFrame(1, frameType.credit, encodeCount(65_536)),
    encodeTunnelFrame(1, frameType.fin),
  ]),
  Buffer.concat([
    encodeTunnelFrame(0, frameType.ping, encodeCount(1)),
    encodeTunnelFrame(0, frameType.pong, encodeCount(1)),
    encodeTunnelFrame(9, frameType.ready),
    encodeTunnelFrame(9, frameType.gone),
    encodeTunnelFrame(9, frameType.reset),
    encodeTunnelFrame(10, frameType.open, encodeOpen({ ...open, protocol: 'udp' })),
    encodeTunnelFrame(10, frameType.datagram, Buffer.from('a datagram')),
    encodeTunnelFrame(10, frameType.datagram),
    encodeTunnelFrame(0, frameType.drain, Buffer.from('task')),
    encodeTunnelFrame(0, frameType.dropped, Buffer.from('task')),
  ]),
]

/** Decodes `chunks` into frames, merging the parts of a DATA payload. */
function decodeFrames(chunks: readonly Uint8Array[]): {
  frames: CopiedFrame[]
  isRefused: boolean
} {
  const frames: CopiedFrame[] = []
  const onFrame = (frame: CopiedFrame): void => {
    assert.ok(frame.payload.length <= maxFramePayloadBytes)
    if (frame.type === frameType.credit) decodeCount(frame.payload)
    if (frame.type === frameType.open) {
      decodeOrNull('tunnel/malformed', () => decodeOpen(frame.payload))
    }
    const last = frames.at(-1)
    // The boundaries between DATA parts carry no meaning.
    const isContinuation = frame.type === frameType.data && last?.type === frame.type
    const before =
      isContinuation && last?.stream === frame.stream ? frames.pop()?.payload : undefined
    frames.push({ ...frame, payload: Buffer.concat([before ?? Buffer.alloc(0), frame.payload]) })
  }
  const result = decodeOrNull('tunnel/malformed', () => {
    const decoder = copyingDecoder(onFrame)
    for (const chunk of chunks) decoder.push(chunk)
    return true
  })
  return { frames, isRefused: result === null }
}

/** The decoded frames must not depend on how the bytes are split into chunks. */
const frames: FuzzTarget = {
  name: 'tunnel frames',
  corpus: frameCorpus,
  decode: (bytes, random) => {
    const unsplit = decodeFrames([bytes])
    const split = decodeFrames(chunked(bytes, random))
    assert.deepEqual(split, unsplit)
    const decodedBytes = unsplit.frames.reduce((sum, { payload }) => {
      return sum + frameHeaderBytes + payload.length
    }, 0)
    assert.ok(decodedBytes <= bytes.length)
    return !unsplit.isRefused
  },
}

const proxyHeader: ProxyHeader = {
  source: { host: '192.0.2.7', port: 1024 },
  destination: { host: '198.51.100.1', port: 443 },
}
const proxyHeader6: ProxyHeader = {
  source: { host: '2001:db8::7', port: 1024 },
  destination: { host: '2001:db8::1', port: 443 },
}

const proxy: FuzzTarget = {
  name: 'proxy protocol',
  corpus: [
    ...[proxyHeader, proxyHeader6].flatMap((header) => [
      encodeProxyHeader('v1', header),
      encodeProxyHeader('v2', header),
    ]),
    Buffer.from('PROXY UNKNOWN\r\n'),
    Buffer.from('0d0a0d0a000d0a515549540a20000000', 'hex'),
  ],
  decode: (bytes) => {
    const decoded = decodeOrNull('proxy-protocol/malformed', () => decodeProxyHeader(bytes))
    if (decoded === null) return false
    if (decoded.kind === 'more') return true
    assert.ok(decoded.length <= bytes.length && decoded.length > 0)
    if (decoded.header === null) return true
    const again = decodeProxyHeader(encodeProxyHeader('v2', decoded.header))
    const twice = again.kind === 'header' ? again.header : null
    assert.ok(twice !== null)
    assert.deepEqual(encodeProxyHeader('v2', twice), encodeProxyHeader('v2', decoded.header))
    return true
  },
}

/** A target for a JSON decoder: it must never throw, and must accept its own output again. */
function jsonTarget(
  name: string,
  values: readonly unknown[],
  decode: (bytes: Uint8Array) => unknown,
): FuzzTarget {
  return {
    name,
    corpus: values.map(encodeJson),
    decode: (bytes) => {
      const decoded = decode(bytes)
      if (decoded === null || isRefused(decoded)) return false
      const again = encodeJson(decoded)
      assert.deepEqual(encodeJson(decode(again)), again)
      return true
    },
  }
}

const n1 = nodeId('1'.repeat(25))
const traffic = {
  id: 's1',
  opened: 3,
  open: 1,
  failed: 0,
  bytesIn: 10,
  bytesOut: 20,
  dropped: 0,
  drops: noDatagramDrops,
}
const http = {
  id: 's1/tcp/80',
  requests: 3,
  inFlight: 1,
  retries: 1,
  ejections: 1,
  latencySumMs: 12.5,
  statusClasses: [0, 0, 2, 0, 0, 0],
  latencies: [...latencyBoundsMs.map(() => 0), 2],
  failures: failureKinds.map(() => 1),
}
const toMessages: ToIngress[] = [
  { kind: 'hello', version: '0.1.0' },
  { kind: 'drain', task: 't1' },
  { kind: 'shutdown', graceful: true },
  {
    kind: 'identity',
    identity: {
      nodeId: n1,
      clusterId: 'c',
      role: 'worker',
      peerId: 'p',
      certificatePem: 'pem',
      tlsKeyPem: 'pem',
      caCertificatesPem: ['pem'],
    },
  },
  {
    kind: 'routes',
    table: {
      version: 3,
      self: n1,
      listeners: [
        {
          protocol: 'tcp',
          port: 80,
          serviceId: 's1',
          serviceName: 'web',
          options: { ...defaultIngressOptions, trust: ['10.0.0.0/8'] },
          endpoints: [{ task: 't1', node: n1, generation: 7, targetPort: 80, preferred: true }],
        },
      ],
      peers: [{ node: n1, address: '10.0.0.1:4789' }],
      localTasks: [
        { task: 't1', generation: 7, draining: false, targets: { '80': '127.0.0.1:1' } },
      ],
    },
  },
  {
    kind: 'routes-changed',
    change: {
      version: 4,
      self: n1,
      listeners: [],
      peers: [],
      localTasks: [],
      closed: [{ protocol: 'tcp', port: 80 }],
    },
  },
]
const fromMessages: FromIngress[] = [
  {
    kind: 'ready',
    version: '0.1.0',
    pid: 7,
    engine: 'io_uring (requested)',
    revision: 4,
    sockets: [],
    isRetired: false,
    settings: {
      listenAddr: '::',
      publishAddr: '::1',
      dataPathPort: 4789,
      workers: null,
      engine: 'io_uring',
    },
  },
  { kind: 'applied', version: 3 },
  { kind: 'port-conflicts', ports: ['80', '53/udp'] },
  { kind: 'peer-status', node: n1, isReachable: true },
  { kind: 'open-connections', task: 't1', open: 2 },
  {
    kind: 'counters',
    counts: {
      ports: [traffic],
      tasks: [traffic],
      http: [http],
      httpTasks: [http],
      peers: [
        {
          id: n1,
          opened: 3,
          open: 1,
          gone: 1,
          bytesIn: 10,
          bytesOut: 20,
          pings: 7,
          latePings: 1,
          pongs: 6,
          roundTripSumMs: 12,
          packetBytesIn: 0,
          packetBytesOut: 0,
          lateDatagrams: 0,
        },
      ],
    },
  },
  {
    kind: 'bind-states',
    states: [{ protocol: 'udp', host: '127.0.0.1', port: 53, state: 'taken' }],
  },
  { kind: 'stopping' },
  { kind: 'warning', message: 'm', facts: { a: 1, b: 'x', c: true } },
]

const taskRecord: TaskRecord = {
  service: 's1',
  generation: 7,
  state: 'running',
  at: '2026-11-24T22:26:42.007Z',
  message: 'started',
  err: '',
  containerId: 'c1',
  exitCode: null,
  pid: 12,
  serving: true,
  draining: false,
  targets: { '80': '127.0.0.1:4711' },
}
const nodeRecord: NodeRecord = {
  description: {
    Hostname: 'host',
    Platform: { Architecture: 'x86_64', OS: 'linux' },
    Resources: { NanoCPUs: 2e9, MemoryBytes: 1e9 },
    Engine: { EngineVersion: '20.10.24', Labels: { disk: 'ssd' } },
    Runtime: 'docker',
    ApiAddress: '10.0.0.1:2377',
  },
  secretsError: '',
  engineReady: true,
  message: '',
  ingressReady: true,
  portConflicts: { '80': 'in use' },
}

/** Adapts a record decoder, which receives parsed JSON of any shape, to take bytes. */
function asRecord(decode: (json: Json) => unknown): (bytes: Uint8Array) => unknown {
  return (bytes) => {
    let value: Json
    try {
      value = JSON.parse(Buffer.from(bytes).toString('utf8')) as Json
    } catch {
      return null
    }
    return decode(value)
  }
}

const containerRecord: ContainerRecord = {
  name: 'tool',
  hostname: 'tool-host',
  attachments: [{ networkId: 'net', address: '10.0.1.241', aliases: ['alias'] }],
  dnsServers: ['192.0.2.53'],
  hasOtherNetworks: true,
}

const targets: readonly FuzzTarget[] = [
  frames,
  opens,
  proxy,
  jsonTarget('messages to the ingress', toMessages, (bytes) => decodeJson(toIngressSchema, bytes)),
  jsonTarget('messages from the ingress', fromMessages, (bytes) =>
    decodeJson(fromIngressSchema, bytes),
  ),
  jsonTarget('task records', [taskRecord], asRecord(decodeTaskRecord)),
  jsonTarget('node records', [nodeRecord], asRecord(decodeNodeRecord)),
  jsonTarget('container records', [containerRecord], asRecord(decodeContainerRecord)),
]

for (const target of targets) {
  test(`decodes arbitrary bytes safely: ${target.name}`, (t) => {
    return fuzzTest(t, target)
  })
}
