import type { IncomingMessage, ServerResponse } from 'node:http'
import type { Duplex } from 'node:stream'
import { authorize } from './auth/authorize.ts'
import { serveContainerRequest } from './containers/containers.ts'
import { isClusterPath, isEnginePath, rootOf, type LocalEngine } from './server/local-engine.ts'
import { matchRoute, upgradeRole, type RouteMatch } from './routes.ts'
import { applyInitSettings, type InitRequest } from './cluster/join-request.ts'
import { ApiContext } from './server/api-context.ts'
import {
  ApiError,
  internalError,
  notImplemented,
  toErrorBody,
  type ErrorBody,
} from './server/api-error.ts'
import type { ApiDeps, Caller } from './server/deps.ts'
import { rejectUpgrade } from './server/gateway.ts'
import {
  apiVersion,
  checkVersion,
  maxApiMinor,
  requestedMinor,
  parseTarget,
  sendError,
  type RequestContext,
} from './server/request-context.ts'
import { engineError } from './server/swarm-errors.ts'
import { isTaskSessionPath, TaskSessions } from './task-sessions/task-sessions.ts'
import { serveVolumeRequest } from './volumes/volumes.ts'

/**
 * The Docker Engine API of one node. The daemon owns the listeners: it authenticates each
 * connection and passes the result as `caller`.
 */
export interface Api {
  request(caller: Caller, req: IncomingMessage, res: ServerResponse): void
  /** Handles a request for a connection upgrade, such as attach or exec. */
  upgrade(caller: Caller, req: IncomingMessage, socket: Duplex, head: Buffer): void
  /** Completes `swarm init --force-new-cluster`, after the restart that it caused. */
  readonly applyInitSettings: (request: InitRequest) => Promise<void>
  /** Ends all connections to the engine, including upgraded ones. */
  close(): void
}

/**
 * Creates the API. Every failure becomes an error response, and unexpected ones are also logged.
 */
export function createApi(deps: ApiDeps): Api {
  const context = new ApiContext(deps)
  const sessions = new TaskSessions(context)
  const log = deps.log.child('api')

  const describeError = (error: unknown, { method, url: path }: IncomingMessage): ErrorBody => {
    const expected = toErrorBody(error)
    if (expected !== null) return expected
    log.error({ method, path, err: error }, 'API request failed unexpectedly')
    return { ...internalError, why: String(error) }
  }

  return {
    applyInitSettings: (request) => applyInitSettings(context, request),

    request(caller, req, res) {
      res.setHeader('Api-Version', apiVersion)
      res.setHeader('Server', `meshd/${deps.version} (linux)`)
      const handle = async (): Promise<void> => {
        const { path, query } = parseTarget(req.url ?? '/')
        const request = { caller, req, res, method: req.method ?? 'GET', path, query }
        const matched = matchRoute(request.method, path)
        const actor = await authorize(context, request, matched)
        const serve = (): Promise<void> => handleRequest(context, { ...request, actor }, matched)
        await (matched.isAudited ? deps.audit.record(actor, request, res, serve) : serve())
      }
      handle().catch((error: unknown) => {
        if (res.headersSent || res.destroyed) return void res.destroy()
        sendError({ res }, describeError(error, req))
      })
    },

    upgrade(caller, req, socket, head) {
      socket.on('error', () => socket.destroy())
      const proxy = async (): Promise<void> => {
        const { path } = parseTarget(req.url ?? '/')
        const request = { caller, req, socket, head, method: 'UPGRADE', path }
        const actor = await authorize(context, request, { role: upgradeRole(path) })
        await deps.audit.record(actor, request, null, () =>
          isTaskSessionPath(path)
            ? sessions.open(request)
            : engineForUpgrade(context, path).upgrade(req, socket, head),
        )
      }
      proxy().catch((error) => rejectUpgrade(socket, new ApiError(describeError(error, req))))
    },

    close() {
      sessions.close()
      context.close()
    },
  }
}

async function handleRequest(
  context: ApiContext,
  request: Omit<RequestContext, 'reference'>,
  matched: RouteMatch,
): Promise<void> {
  const { req, res, path } = request
  const { engine } = context
  if (engine !== null && (await serveContainerRequest(context, engine, request))) return
  if (engine !== null && (await serveVolumeRequest(context, engine, request))) return
  if (engine !== null && isEnginePath(path) && matched.kind !== 'found') {
    return engine.forward(req, res)
  }
  if (engineRoots.has(rootOf(path))) throw noEngineError()

  // Paths that involve the engine accept any version, which is clamped to the engine's range.
  if (engine === null || isClusterPath(path)) {
    const url = req.url ?? '/'
    const isNewer = (requestedMinor(url) ?? 0) > maxApiMinor
    checkVersion(url, isNewer ? (await engine?.status())?.maxMinor : undefined)
  }

  switch (matched.kind) {
    case 'found':
      return matched.handle(context, { ...request, reference: matched.reference })
    case 'wrong-method':
      throw new ApiError({
        status: 405,
        code: 'api/method-not-allowed',
        what: `${request.method} is not allowed on ${path}`,
        hint: `use ${matched.allowed.join(' or ')}`,
      })
    case 'not-found':
      throw new ApiError({
        ...engineError('page not found', 404),
        code: 'api/unknown-endpoint',
        what: `page not found: ${path}`,
      })
  }
}

/** Checks a request for a connection upgrade. Except for task sessions, only the engine serves them. */
function engineForUpgrade(context: ApiContext, path: string): LocalEngine {
  if (!isEnginePath(path)) throw notImplemented(`${path} does not support a connection upgrade`)
  if (context.engine === null) throw noEngineError()
  return context.engine
}

/**
 * First path segments that get a clearer error than "page not found" on a node without an engine.
 */
const engineRoots = new Set(
  'auth build commit containers exec grpc images plugins session system volumes'.split(' '),
)

const noEngineError = (): ApiError =>
  notImplemented(
    'this node has no container engine, because it uses the `process` runtime',
    'start meshd with --runtime docker',
  )
