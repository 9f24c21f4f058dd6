// Runs the middlewares of a route, as far as they act on nothing but the request.
import {
  middlewareRows,
  type AppSecMiddleware,
  type CrowdSecMiddleware,
  type Middleware,
} from '#model/edge/middleware.ts'
import type { ExplainedStep } from '#model/responses/route-explanation.ts'
import type { BanQuery, BanVerdict } from '#wire/crowdsec.ts'
import { assert } from '#mesh/base/assert.ts'
import type { EdgeRequest } from '../http/message/edge-request.ts'
import type { DirectResponse } from '../http/message/local-reply.ts'
import { readCredentials } from '../middleware/basic-auth.ts'
import { listKeyOf } from '../middleware/crowdsec/ban-list.ts'
import { compileClients, refusalOf } from '../middleware/crowdsec/bouncer-client.ts'
import { statusOfPage } from '../middleware/error-page.ts'
import { edgeReplies, type CompiledRoute } from '../router/edge-router.ts'

/** What each middleware has done, and the edge's answer. Null if a task gets the request. */
export interface DryRun {
  readonly steps: readonly ExplainedStep[]
  readonly reply: DirectResponse | null
}

/** Returns what a node's ban list says of an address, or null if that is not known. */
export type BanLookup = (query: BanQuery) => BanVerdict | null

/**
 * Passes a request through the middlewares of a route, which change it.
 *
 * @param act - Returns the edge's answer to a request that has passed them all, or null.
 */
export function runSteps(
  route: CompiledRoute,
  request: EdgeRequest,
  lookUpBan: BanLookup,
  act: () => DirectResponse | null,
): DryRun {
  const { middlewares } = route.config
  const steps: ExplainedStep[] = []
  let reply: DirectResponse | null = route.isInvalid ? edgeReplies.invalidRoute : null

  for (const [at, config] of middlewares.entries()) {
    const { kind } = config
    // Without credentials, the step answers 401 and checks no password.
    const isAnonymous = kind === 'basic-auth' && readCredentials(request) === null
    const treatment = isAnonymous ? 'run' : middlewareRows[kind].inExplain
    if (reply !== null) steps.push({ Kind: kind, Effect: 'not-reached' })
    else if (kind === 'crowdsec' || kind === 'appsec') {
      const verdict = judgeClient(config, request, lookUpBan)
      if (verdict !== null && verdict !== 'allowed') reply = refusalOf(config, verdict)
      const known = verdict === 'allowed' ? 'passes' : 'answers'
      steps.push({ Kind: kind, Effect: verdict === null ? 'undecided' : known })
    } else if (treatment === 'run') {
      const findChanges = watchChanges(request)
      const result = route.steps[at]?.onRequest(request) ?? null
      assert(result === null || 'status' in result, 'a step that is run decides at once')
      reply = result
      steps.push({ Kind: kind, Effect: result === null ? 'passes' : 'answers', ...findChanges() })
    } else steps.push({ Kind: kind, Effect: treatment })
  }

  reply ??= act()
  return reply === null ? { steps, reply } : withErrorPages(middlewares, steps, reply)
}

/** Returns a bouncer's verdict, or null if only its server knows it. */
function judgeClient(
  config: CrowdSecMiddleware | AppSecMiddleware,
  request: EdgeRequest,
  lookUpBan: BanLookup,
): BanVerdict | null {
  const hasList = config.kind === 'crowdsec' && config.mode === 'stream'
  for (const address of compileClients(config)(request)) {
    const verdict = hasList ? lookUpBan({ list: listKeyOf(config), address }) : null
    if (verdict !== 'allowed') return verdict
  }
  return 'allowed'
}

/** Passes the edge's own answer back through the `errors` middlewares that the request has passed. */
function withErrorPages(
  middlewares: readonly Middleware[],
  passed: readonly ExplainedStep[],
  answer: DirectResponse,
): DryRun {
  const steps = [...passed]
  let reply = answer
  for (const [at, config] of [...middlewares.entries()].toReversed()) {
    if (config.kind !== 'error-page' || steps[at]?.Effect !== 'passes') continue
    const status = statusOfPage(config, reply.status)
    if (status === null) continue
    steps[at] = { Kind: config.kind, Effect: 'shows-page' }
    reply = { status, reason: reply.reason }
  }
  return { steps, reply }
}

/** Returns a function that tells what has changed in a request since this call. */
function watchChanges(request: EdgeRequest): () => Pick<ExplainedStep, 'Path' | 'Fields'> {
  const listFields = (): Set<string> =>
    new Set([['Host', request.host], ...request.fields.toList()].map((field) => field.join(':')))
  const { path } = request
  const before = listFields()

  return () => {
    const changed = [...listFields().symmetricDifference(before)]
    const names = new Set(changed.map((line) => line.slice(0, line.indexOf(':'))))
    return {
      ...(request.path !== path && { Path: request.path }),
      ...(names.size > 0 && { Fields: [...names] }),
    }
  }
}
