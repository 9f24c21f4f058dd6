import type { IncomingMessage, ServerResponse } from 'node:http'
import { arch, cpus, totalmem } from 'node:os'
import type { Duplex } from 'node:stream'
import { isEnginePath, type JsonFields, type LocalEngine } from '../engine/local-engine.ts'
import { mergedInfo, mergedVersion, sendPing } from '../engine/system-info.ts'
import { isClusterNetwork } from '../networks/create-network.ts'
import {
  ApiError,
  badRequest,
  internalError,
  toErrorBody,
  unavailable,
} from '../server/api-error.ts'
import { rejectUpgrade } from '../server/gateway.ts'
import { readBody, readJson } from '../server/request-body.ts'
import {
  apiVersion,
  checkVersion,
  minApiVersion,
  parseTarget,
  sendError,
  sendJson,
} from '../server/request-context.ts'

/** What a locked manager knows about itself. */
export interface LockedNode {
  readonly name: string
  readonly version: string
  readonly runtime: 'docker' | 'process'
  /** Stays usable, as in a locked Swarm. Absent with the `process` runtime. */
  readonly engine?: LocalEngine | null
  /** Tries an unlock key. Returns false if it is wrong. */
  readonly unlock: (key: string) => boolean
}

const architectures: Readonly<Record<string, string>> = { x64: 'amd64' }

/**
 * Returns the request handler of a manager that waits for its unlock key. The cluster state is
 * still encrypted, so it serves only the system endpoints, `/swarm/unlock` and the local engine.
 */
export function lockedApi(node: LockedNode) {
  return (req: IncomingMessage, res: ServerResponse): void => {
    res.setHeader('Api-Version', apiVersion)
    res.setHeader('Server', `meshd/${node.version} (linux)`)
    handleRequest(node, req, res).catch((error: unknown) => {
      if (res.headersSent || res.destroyed) return void res.destroy()
      sendError({ res }, toErrorBody(error) ?? internalError)
    })
  }
}

/** The handler of connection upgrades that goes with `lockedApi`. */
export function lockedUpgrade(engine: LocalEngine | null) {
  return (req: IncomingMessage, socket: Duplex, head: Buffer): void => {
    socket.on('error', () => socket.destroy())
    const { path } = parseTarget(req.url ?? '/')
    if (engine === null || !isEnginePath(path)) return rejectUpgrade(socket, lockedError())
    engine.upgrade(req, socket, head).catch((error: unknown) => {
      if (error instanceof ApiError) rejectUpgrade(socket, error)
      else socket.destroy()
    })
  }
}

const lockedError = (): ApiError =>
  unavailable(
    'Swarm is encrypted and needs to be unlocked before it can be used',
    undefined,
    'use "meshctl swarm unlock" (or "docker swarm unlock") on this node',
  )

async function handleRequest(
  node: LockedNode,
  req: IncomingMessage,
  res: ServerResponse,
): Promise<void> {
  const { path } = parseTarget(req.url ?? '/')
  const method = req.method === 'HEAD' ? 'GET' : (req.method ?? 'GET')
  const { engine = null } = node
  if (engine === null) checkVersion(req.url ?? '/')
  else if (isEnginePath(path) || path === '/events') {
    const body = method === 'POST' && path === '/networks/create' ? await readBody(req) : undefined
    if (body === undefined || !isClusterNetwork(body)) return engine.forward(req, res, body)
  }
  switch (`${method} ${path}`) {
    case 'GET /_ping':
      return sendPing(res, engine, 'locked')
    case 'GET /version':
      return sendJson({ res }, 200, await mergedVersion(engine, versionOf(node)))
    case 'GET /info':
      return sendJson({ res }, 200, await mergedInfo(engine, req.url ?? '/info', infoOf(node)))
    case 'POST /swarm/unlock': {
      const { UnlockKey: key } = (await readJson(req)) as { readonly UnlockKey?: unknown }
      if (typeof key !== 'string' || !node.unlock(key)) {
        throw badRequest('swarm could not be unlocked: invalid key provided')
      }
      return void res.writeHead(200, { 'content-length': 0 }).end()
    }
    default:
      throw lockedError()
  }
}

const archOf = (): string => architectures[arch()] ?? arch()

const versionOf = ({ version }: LockedNode): JsonFields => ({
  Platform: { Name: 'meshd' },
  Version: version,
  ApiVersion: apiVersion,
  MinAPIVersion: minApiVersion,
  Os: 'linux',
  Arch: archOf(),
})

const infoOf = ({ name, version, runtime }: LockedNode): JsonFields => ({
  ID: '',
  Name: name,
  ServerVersion: version,
  Containers: 0,
  ContainersRunning: 0,
  Driver: runtime,
  OperatingSystem: 'linux',
  OSType: 'linux',
  Architecture: arch(),
  NCPU: cpus().length,
  MemTotal: totalmem(),
  Swarm: {
    NodeID: '',
    NodeAddr: '',
    LocalNodeState: 'locked',
    ControlAvailable: false,
    Error: '',
    RemoteManagers: [],
    Managers: 0,
    Nodes: 0,
  },
})
