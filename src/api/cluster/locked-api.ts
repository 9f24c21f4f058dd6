import { arch, cpus, totalmem } from 'node:os'
import type { IncomingMessage, ServerResponse } from 'node:http'
import type { Duplex } from 'node:stream'
import { ApiError, badRequest, complaintOf, unavailable } from '../server/api-error.ts'
import { forwardToEngine } from '../engine/forward.ts'
import { isEnginePath, type JsonObject, type LocalEngine } from '../engine/local-engine.ts'
import { mergedInfo, mergedVersion, sendPing } from '../engine/system-info.ts'
import { refuseUpgrade } from '../server/gateway.ts'
import {
  apiVersion,
  checkVersion,
  minApiVersion,
  parseTarget,
  sendComplaint,
  sendJson,
} from '../server/request-context.ts'
import { readJson } from '../server/request-body.ts'

export interface LockedNode {
  readonly name: string
  readonly version: string
  readonly runtime: 'docker' | 'process'
  /** Stays usable, as in a locked Swarm. Absent with the `process` runtime. */
  readonly engine?: LocalEngine | null
  /** False when this is not the key. */
  readonly unlock: (key: string) => boolean
}

const architectures: Readonly<Record<string, string>> = { x64: 'amd64' }

/** All that a manager answers before it is unlocked: it can read nothing of its cluster. */
export function lockedApi(node: LockedNode) {
  return (req: IncomingMessage, res: ServerResponse): void => {
    res.setHeader('Api-Version', apiVersion)
    res.setHeader('Server', `meshd/${node.version} (linux)`)
    answer(node, req, res).catch((error: unknown) => {
      if (res.headersSent || res.destroyed) return void res.destroy()
      const bug = { status: 500, code: 'api/bug', what: 'meshd failed on this call' }
      sendComplaint({ res }, complaintOf(error) ?? bug)
    })
  }
}

/** The handler of connection upgrades that goes with `lockedApi`. */
export function lockedUpgrade(engine: LocalEngine | null) {
  return (req: IncomingMessage, socket: Duplex, head: Buffer): void => {
    socket.on('error', () => socket.destroy())
    const { path } = parseTarget(req.url ?? '/')
    if (engine === null || !isEnginePath(path)) return refuseUpgrade(socket, lockedError())
    engine.upgrade(req, socket, head).catch((error: unknown) => {
      if (error instanceof ApiError) refuseUpgrade(socket, error)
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

async function answer(node: LockedNode, req: IncomingMessage, res: ServerResponse): Promise<void> {
  const { path } = parseTarget(req.url ?? '/')
  const method = req.method === 'HEAD' ? 'GET' : (req.method ?? 'GET')
  const { engine = null } = node
  if (engine === null) checkVersion(req.url ?? '/')
  else if (isEnginePath(path) || path === '/events') {
    return forwardToEngine(engine, { req, res, method, path })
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

const versionOf = ({ version }: LockedNode): JsonObject => ({
  Platform: { Name: 'meshd' },
  Version: version,
  ApiVersion: apiVersion,
  MinAPIVersion: minApiVersion,
  Os: 'linux',
  Arch: archOf(),
})

const infoOf = ({ name, version, runtime }: LockedNode): JsonObject => ({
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
