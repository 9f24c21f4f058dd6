import { mkdtemp, rm } from 'node:fs/promises'
import { createServer, request, type IncomingMessage } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { silentLog } from '#mesh/base/log.ts'
import { FsDisk } from '#mesh/storage/fs-disk.ts'
import { SnapshotHistory } from '#api/cluster/snapshot-history.ts'
import { AuditLog } from '#api/recorders/audit-log.ts'
import { createApi, type Api } from '#api/create-api.ts'
import { EventLog } from '#api/recorders/event-log.ts'
import type { ApiDeps, Caller } from '#api/server/deps.ts'
import { FanOut } from '#api/server/fan-out.ts'
import { emptyTapReport } from '#wire/tap.ts'
import { emptyCallRecord } from '#model/calls/call-record.ts'
import { createUsage } from '#node/usage/create-usage.ts'
import { toRepository } from '#node/backup/repository.ts'
import { Restic } from '#node/backup/restic.ts'
import { ClusterBlobs } from '#node/images/cluster-blobs.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { systemRandom } from '#platform/runtime/system-random.ts'
import { productVersion } from '#platform/runtime/paths.ts'
import { FakeMesh } from './fakes/fake-mesh.ts'

/** The API of a fake cluster on a real unix socket. */
export interface ApiServer extends AsyncDisposable {
  readonly mesh: FakeMesh
  readonly api: Api
  readonly blobs: ClusterBlobs
  readonly events: EventLog
  readonly socketPath: string
  readonly call: (method: string, path: string, body?: unknown) => Promise<ApiReply>
}

/** A complete response. */
export interface ApiReply {
  readonly status: number
  readonly headers: IncomingMessage['headers']
  readonly text: string
  /** The parsed body, or null if it is not JSON. */
  readonly json: unknown
}

const failDial = (): never => {
  throw new Error('this test did not expect a connection to another node')
}

/** Starts the API of a `FakeMesh`, by default for a local caller and with three managers. */
export async function startApi(
  overrides: Partial<ApiDeps> = {},
  options: { readonly caller?: Caller; readonly nodes?: readonly string[] } = {},
): Promise<ApiServer> {
  const mesh = new FakeMesh(systemClock, options.nodes)
  const watchView = (listener: () => void): (() => void) => mesh.watchCatalog(() => listener())
  const store = { append: () => {} }
  const eventDeps = { node: mesh, view: mesh.view, watchView, clock: systemClock, store }
  const events = new EventLog([], eventDeps)
  const directory = await mkdtemp(join(tmpdir(), 'mesh-api-'))
  const audit = await AuditLog.open(directory, {
    clock: systemClock,
    random: systemRandom,
    log: silentLog,
  })
  const blobs = new ClusterBlobs({
    ...eventDeps,
    streams: { open: failDial, serve: () => new DisposableStack() },
    dataDir: directory,
    random: systemRandom,
    log: silentLog,
  })
  const deps: Omit<ApiDeps, 'fanOut'> = {
    node: mesh,
    view: mesh.view,
    watchView,
    events,
    audit,
    snapshots: new SnapshotHistory({
      ...eventDeps,
      disk: new FsDisk(directory),
      log: silentLog,
      version: productVersion,
    }),
    taskLogs: async function* () {},
    savedLogs: { error: null, list: async () => [], readCopy: async () => [] },
    cleanup: {
      error: null,
      prune: () => Promise.resolve({ Images: [], Containers: [], ReclaimedBytes: 0 }),
    },
    taskAccess: () => Promise.reject(new Error('this test has no running task')),
    oneOffAccess: () => Promise.reject(new Error('this test has no one-off')),
    exposedPorts: () => Promise.resolve([]),
    queryBan: () => Promise.resolve(null),
    pollTap: () => Promise.resolve(emptyTapReport()),
    queryHistory: () => Promise.resolve({ lines: [], dropped: 0, leftOut: 0, gap: null }),
    readCalls: () => Promise.resolve(emptyCallRecord(Date.now())),
    recentDisruptions: () => [],
    refreshVolume: () => {},
    openRepository: (access, signal) =>
      new Restic(toRepository(access, { open: failDial }), { signal }),
    probeRepository: () => Promise.reject(new Error('this test has no backup target')),
    listFolders: () => Promise.reject(new Error('this test has no backup target')),
    probeTargets: () => Promise.resolve([]),
    blobs,
    engine: { runtime: 'process', socketPath: null },
    hostCommands: 'allow',
    version: productVersion,
    eventLoopDelayMs: () => 12.5,
    ingressMetrics: () => [],
    ...createUsage({ ...eventDeps, random: systemRandom, log: silentLog, ...overrides }, null),
    trafficController: () => null,
    routeTable: () => null,
    failingServers: () => new Map(),
    ingressPorts: () => [],
    diagnostics: {
      dataDir: '/',
      settings: {},
      routes: () => null,
      networks: () => null,
      logs: () => ({ daemon: [], ingress: [] }),
      ingressProcess: () => null,
      processes: () => Promise.resolve([]),
      probeGossipPorts: () => Promise.resolve(new Set()),
    },
    advertiseAddress: '127.0.0.1',
    dataPathPort: 4789,
    dialApi: failDial,
    dialStream: failDial,
    membership: { leave: async () => {}, recover: async () => '', takeOver: async () => {} },
    succession: { formerMembership: null, isForeign: async () => false, statement: null },
    clock: systemClock,
    random: systemRandom,
    log: silentLog,
    ...overrides,
  }
  const caller = options.caller ?? { kind: 'local' }
  const api = createApi({ fanOut: new FanOut(deps), ...deps })
  const server = createServer((req, res) => api.request(caller, req, res))
  server.on('upgrade', (req, socket, head) => api.upgrade(caller, req, socket, head))
  const socketPath = join(directory, 'meshd.sock')
  await new Promise<void>((resolve) => server.listen(socketPath, resolve))
  return {
    mesh,
    api,
    blobs,
    events,
    socketPath,
    call: (method, path, body) => callApi(socketPath, { method, path, body }),
    async [Symbol.asyncDispose]() {
      api.close()
      events[Symbol.dispose]()
      server.closeAllConnections()
      await new Promise((resolve) => server.close(resolve))
      await audit[Symbol.asyncDispose]()
      await rm(directory, { recursive: true })
    },
  }
}

interface TestRequest {
  readonly method: string
  readonly path: string
  /** Strings and buffers are sent unchanged, and other values as JSON. */
  readonly body?: unknown
  readonly headers?: Readonly<Record<string, string>>
}

/** Sends one request to a unix socket, on a new connection. */
export function callApi(
  socketPath: string,
  { method, path, body, headers: extra }: TestRequest,
): Promise<ApiReply> {
  return new Promise((resolve, reject) => {
    const headers = { 'content-type': 'application/json', connection: 'close', ...extra }
    const req = request({ socketPath, method, path, headers }, (res) => {
      const chunks: Buffer[] = []
      res.on('data', (chunk: Buffer) => chunks.push(chunk))
      res.on('end', () => resolve(toReply(res, Buffer.concat(chunks).toString())))
      res.on('error', reject)
    })
    req.on('error', reject)
    if (body === undefined) req.end()
    else req.end(typeof body === 'string' || Buffer.isBuffer(body) ? body : JSON.stringify(body))
  })
}

function toReply(res: IncomingMessage, text: string): ApiReply {
  let json: unknown = null
  try {
    json = JSON.parse(text)
  } catch {
    // Some responses are not JSON.
  }
  return { status: res.statusCode ?? 0, headers: res.headers, text, json }
}
