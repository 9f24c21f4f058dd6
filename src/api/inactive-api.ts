import type { IncomingMessage, ServerResponse } from 'node:http'
import { arch, cpus, totalmem } from 'node:os'
import type { Duplex } from 'node:stream'
import type { Succession } from '#mesh/wire/succession-message.ts'
import type { DoctorReport } from '#model/diagnosis/report.ts'
import type { ApiInfo, ApiVersion } from '#model/responses/system.ts'
import type { AuditLog } from './recorders/audit-log.ts'
import { serveMountRequest } from './containers/socket-mounts.ts'
import { matchRoute } from './routes.ts'
import { isEnginePath, type JsonFields, type LocalEngine } from './server/local-engine.ts'
import { mergedInfo, mergedVersion, sendPing } from './system/system-info.ts'
import { isClusterNetwork } from './networks/create-network.ts'
import {
  ApiError,
  badRequest,
  internalError,
  toErrorBody,
  unavailable,
} from './server/api-error.ts'
import { rejectUpgrade } from './server/gateway.ts'
import { engineError } from './server/swarm-errors.ts'
import { readBody, readJson } from './server/request-body.ts'
import {
  apiVersion,
  checkVersion,
  minApiVersion,
  parseTarget,
  queryFlag,
  sendError,
  writeJson,
  type RequestContext,
} from './server/request-context.ts'
import { supersededError } from './server/superseded-error.ts'
import {
  alreadyMemberError,
  parseInitRequest,
  parseJoinRequest,
  type InitRequest,
  type JoinSwarmRequest,
} from './cluster/join-request.ts'

/** Swarm's `LocalNodeState`, other than `active`. */
export type InactiveState = 'inactive' | 'pending' | 'locked' | 'error'

/** A daemon whose node is not running, and the commands that change that. */
export interface InactiveNode {
  readonly name: string
  readonly version: string
  readonly runtime: 'docker' | 'process'
  /**
   * The local Docker engine, which stays usable although the node is in no swarm. Absent with the
   * `process` runtime.
   */
  readonly engine?: LocalEngine | null
  readonly state: () => InactiveState
  /** Whether the daemon was asked to stop. Its state is then `pending`. */
  readonly isStopping?: () => boolean
  /** Tries an unlock key. Resolves with false if it is wrong, else once the node runs. */
  readonly unlock: (key: string) => Promise<boolean>
  /** Creates a cluster. Like `join`, it resolves with the node's id once the node runs. */
  readonly init: (request: InitRequest) => Promise<string>
  readonly join: (request: JoinSwarmRequest) => Promise<string>
  /** Deletes the state of a node that is locked, or was removed from its cluster. */
  readonly leave: () => Promise<void>
  /** In the state `error`: the statement of the cluster that has taken over, if that is the cause. */
  readonly succession?: () => Succession | null
  /** Overrules that statement, as `swarm init --force-new-cluster`. */
  readonly recover?: (request: InitRequest) => Promise<string>
  /** Checks whether the machine can become a node. */
  readonly diagnose: () => Promise<DoctorReport>
  readonly audit: Pick<AuditLog, 'record'>
}

const actor = { User: '(socket)' }

const architectures: Readonly<Record<string, string>> = { x64: 'amd64' }

/**
 * Returns the request handler of a daemon whose node is not running. It serves the system
 * endpoints, the local engine, and the `/swarm` commands that end the wait.
 */
export function inactiveApi(node: InactiveNode) {
  return (req: IncomingMessage, res: ServerResponse): void => {
    res.setHeader('Api-Version', apiVersion)
    res.setHeader('Server', `meshd/${node.version} (linux)`)
    const request = { req, res, ...parseTarget(req.url ?? '/') }
    const serve = (): Promise<void> => handleRequest(node, request)
    const { isAudited } = matchRoute(req.method ?? 'GET', request.path)
    const handled = isAudited ? node.audit.record(actor, request, res, serve) : serve()
    handled.catch((error: unknown) => {
      if (res.headersSent || res.destroyed) return void res.destroy()
      sendError({ res }, toErrorBody(error) ?? internalError)
    })
  }
}

/** The handler of connection upgrades that goes with `inactiveApi`. */
export function inactiveUpgrade({ engine = null, audit }: InactiveNode) {
  return (req: IncomingMessage, socket: Duplex, head: Buffer): void => {
    socket.on('error', () => socket.destroy())
    const { path } = parseTarget(req.url ?? '/')
    if (engine === null || !isEnginePath(path)) return rejectUpgrade(socket, stateErrors.inactive())
    audit
      .record(actor, { req, path }, null, () => engine.upgrade(req, socket, head))
      .catch((error: unknown) => {
        if (error instanceof ApiError) rejectUpgrade(socket, error)
        else socket.destroy()
      })
  }
}

const removedText = 'This node was removed from its swarm'

/** The response to a request that needs a cluster. */
const stateErrors: Readonly<Record<InactiveState, () => ApiError>> = {
  inactive: () =>
    unavailable(
      'This node is not a swarm manager',
      undefined,
      'run `meshctl swarm init` to create a cluster, or `meshctl swarm join` to join one',
    ).asInSwarm(
      engineError(
        'This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" to connect this node to swarm and try again.',
        503,
      ),
    ),
  pending: () =>
    unavailable('This node is entering or leaving a swarm', undefined, 'try again in a moment'),
  locked: () =>
    unavailable(
      'Swarm is encrypted and needs to be unlocked before it can be used',
      undefined,
      'use "meshctl swarm unlock" (or "docker swarm unlock") on this node',
    ).asInSwarm(
      engineError(
        'Swarm is encrypted and needs to be unlocked before it can be used. Please use "docker swarm unlock" to unlock it.',
        503,
      ),
    ),
  error: () => unavailable(removedText, undefined, 'use "meshctl swarm leave", then join again'),
}

/** Returns the error of the node's state. */
function stateErrorOf(node: InactiveNode): ApiError {
  const succession = node.succession?.()
  return succession ? supersededError(succession) : stateErrors[node.state()]()
}

type InactiveRequest = Pick<RequestContext, 'req' | 'res' | 'path' | 'query'>

/** Returns why the node cannot serve a request that needs a cluster. */
const refusalOf = (node: InactiveNode): ApiError =>
  node.isStopping?.() === true
    ? unavailable(
        'meshd is restarting or stopping on this node',
        undefined,
        'try again in a moment',
      )
    : stateErrorOf(node)

/** Passes a request to the local engine, unless it needs the cluster's state. */
async function forwardToEngine(
  node: InactiveNode,
  engine: LocalEngine,
  { req, res, path }: InactiveRequest,
): Promise<void> {
  const { method } = req
  // A member that cannot read its catalog does not know which volumes are kept, and which services sleep.
  if (method === 'POST' && node.state() !== 'inactive') {
    const prunesVolumes =
      path === '/volumes/prune' && (await engine.prunesNamedVolumes(req.url ?? '/'))
    if (prunesVolumes || path === '/containers/prune') throw refusalOf(node)
  }

  if (await serveMountRequest(engine, { req, res, path })) return
  const body = method === 'POST' && path === '/networks/create' ? await readBody(req) : undefined
  if (body === undefined || !isClusterNetwork(body)) return engine.forward(req, res, body)
  const refusal = refusalOf(node)
  throw node.state() === 'inactive' ? new ApiError({ ...refusal.body, status: 403 }) : refusal
}

async function handleRequest(node: InactiveNode, request: InactiveRequest): Promise<void> {
  const { req, res, path, query } = request
  const method = req.method === 'HEAD' ? 'GET' : (req.method ?? 'GET')
  const { engine = null } = node

  if (engine === null) checkVersion(req.url ?? '/')
  else if (isEnginePath(path) || path === '/events') return forwardToEngine(node, engine, request)

  switch (`${method} ${path}`) {
    case 'GET /_ping':
      return sendPing(res, engine, node.state())
    case 'GET /version':
      return writeJson<ApiVersion>({ res }, 200, await mergedVersion(engine, versionOf(node)))
    case 'GET /info':
      return writeJson<ApiInfo>(
        { res },
        200,
        await mergedInfo(engine, req.url ?? '/info', infoOf(node)),
      )
    case 'GET /mesh/doctor':
      if (node.state() !== 'inactive') throw refusalOf(node)
      return writeJson<DoctorReport>({ res }, 200, await node.diagnose())
    case 'POST /swarm/init':
      return writeJson<string>({ res }, 200, await init(node, await readJson(req)))
    case 'POST /swarm/join':
      if (node.state() !== 'inactive') throw alreadyMemberError()
      await node.join(parseJoinRequest(await readJson(req)))
      break
    case 'POST /swarm/leave':
      checkLeave(node, queryFlag(query, 'force'))
      await node.leave()
      break
    case 'POST /swarm/unlock':
      await unlock(node, await readJson(req))
      break
    default:
      throw refusalOf(node)
  }

  res.writeHead(200, { 'content-length': 0 }).end()
}

function init(node: InactiveNode, body: unknown): Promise<string> {
  if (node.state() === 'inactive') return node.init(parseInitRequest(body))
  if (!node.succession?.() || node.recover === undefined) throw alreadyMemberError()
  const request = parseInitRequest(body)
  if (request.ForceNewCluster !== true) throw refusalOf(node)
  return node.recover(request)
}

function checkLeave(node: InactiveNode, isForced: boolean): void {
  const state = node.state()
  if (state === 'inactive') throw unavailable('This node is not part of a swarm')
  if (state === 'pending') throw refusalOf(node)
  if (state === 'locked' && !isForced) {
    const hint = 'unlock it first, or use --force to delete its state'
    throw unavailable('Swarm is encrypted and locked', undefined, hint).asInSwarm(
      engineError(
        'Swarm is encrypted and locked. Please unlock it first or use `--force` to ignore this message.',
        503,
      ),
    )
  }
}

async function unlock(node: InactiveNode, body: unknown): Promise<void> {
  if (node.state() !== 'locked') throw refusalOf(node)
  const { UnlockKey: key } = (body ?? {}) as { readonly UnlockKey?: unknown }
  if (typeof key !== 'string' || !(await node.unlock(key))) {
    throw badRequest('swarm could not be unlocked: invalid key provided')
  }
}

const archOf = (): string => architectures[arch()] ?? arch()

const versionOf = ({ version }: InactiveNode): ApiVersion => ({
  Platform: { Name: 'meshd' },
  Components: [{ Name: 'meshd', Version: version }],
  Version: version,
  ApiVersion: apiVersion,
  MinAPIVersion: minApiVersion,
  Os: 'linux',
  Arch: archOf(),
})

const infoOf = (node: InactiveNode): ApiInfo & JsonFields => ({
  ID: '',
  Name: node.name,
  ServerVersion: node.version,
  Containers: 0,
  ContainersRunning: 0,
  Driver: node.runtime,
  OperatingSystem: 'linux',
  OSType: 'linux',
  Architecture: arch(),
  NCPU: cpus().length,
  MemTotal: totalmem(),
  Mesh: { Version: node.version, Runtime: node.runtime },
  Swarm: {
    NodeID: '',
    NodeAddr: '',
    LocalNodeState: node.state(),
    ControlAvailable: false,
    Error: node.state() === 'error' ? stateErrorOf(node).body.what : '',
    RemoteManagers: [],
    Managers: 0,
    Nodes: 0,
    Cluster: undefined,
  },
})
