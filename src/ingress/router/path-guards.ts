// Rules see the normalised path, but a task may resolve it further. Where paths decide whether a
// request passes a guard, this keeps such a request from taking a route without that guard.
import { posix } from 'node:path'
import { RE2JS } from 're2js'
import { orNull } from '#mesh/base/mesh-error.ts'
import { isGuard } from '#model/edge/middleware.ts'
import type { HttpRoute, Matcher } from '#model/edge/route-model.ts'
import type { EdgeRequest } from '../http/message/edge-request.ts'
import { encodePath, segmentsOf } from '../http/message/request-path.ts'
import { HostIndex, type IndexedRoute } from './host-index.ts'
import { compileMatcher, type RequestPredicate } from './matcher.ts'

/** What `PathGuards` needs to know of a route. */
export interface ReviewedRoute {
  readonly config: HttpRoute
  readonly rank: number
}

/** A rule that sees a path as `resolvePath` returns it. */
type ResolvedPredicate = (request: EdgeRequest, path: string) => boolean

/**
 * How a task may read a path: as a `whole`, or as the path of a `script` with further segments (RFC
 * 3875 §4.1.5).
 */
type PathReading = 'whole' | 'script'

const anyRequest: Matcher = { kind: 'and', operands: [] }
/** Matches an escaped slash or backslash. A backslash is always escaped in a normalised path. */
const escapedSeparator = /%(?:2F|5C)/

const cutsPath = new Set(['strip-prefix', 'strip-prefix-regex', 'replace-path-regex'])

/**
 * How much of a path is searched for parents that may name a script. It bounds the work of a
 * pattern.
 */
const maxScriptPathLength = 256

/** A route that restricts access. It matches all requests for its hosts. */
class GuardedRoute<Route extends ReviewedRoute> implements IndexedRoute {
  readonly route: Route
  readonly rank: number
  readonly hosts: Matcher
  #predicate: RequestPredicate | null = null

  constructor(route: Route) {
    this.route = route
    this.rank = route.rank
    this.hosts = hostPartOf(route.config.matcher)
  }

  matches(request: EdgeRequest): boolean {
    this.#predicate ??= orNever(() => compileMatcher(this.hosts, true))
    return this.#predicate(request)
  }
}

/** The guarded routes of one entry point. A request for a host without any allocates nothing. */
export class PathGuards<Route extends ReviewedRoute> {
  readonly #all = new HostIndex<GuardedRoute<Route>>()
  /** The guarded routes whose own rule has a path. */
  readonly #byPath = new HostIndex<GuardedRoute<Route>>()
  /** All routes whose rule has a path. Beside a guarded host, such a route is an exception from it. */
  readonly #withPath = new Set<Route>()
  readonly #predicates = {
    whole: new Map<Route, ResolvedPredicate>(),
    script: new Map<Route, ResolvedPredicate>(),
  }
  readonly #serviceOf: (upstream: string) => string | undefined
  #isEmpty = true

  /**
   * Creates an empty set of guards.
   *
   * @param serviceOf - Returns the id of the service behind an upstream.
   */
  constructor(serviceOf: (upstream: string) => string | undefined) {
    this.#serviceOf = serviceOf
  }

  /**
   * Records a route, and indexes it if it restricts access or excludes a path. Routes must be added
   * in the order of their rank.
   */
  add(route: Route): void {
    const { matcher } = route.config
    const hasPath = namesPath(matcher)
    if (hasPath) this.#withPath.add(route)
    if (!restrictsAccess(route.config) && !excludesPath(matcher)) return
    const guarded = new GuardedRoute(route)
    this.#isEmpty = false
    this.#all.add(guarded, guarded.hosts)
    if (hasPath) this.#byPath.add(guarded, guarded.hosts)
  }

  /**
   * Returns the route to use for a request whose normalised path has matched `found`. That is a
   * guarded route instead, if it is for the same tasks and they may resolve the path to its own.
   */
  review(request: EdgeRequest, found: Route | null): Route | null | 'refused' {
    if (this.#isEmpty || found?.config.allowsSeparators === true) return found
    const index = this.#indexFor(found)
    if (index.find(request) === null) return found

    const { path } = request
    const guards = index.findAll(request)
    if (escapedSeparator.test(path)) {
      return guards.some((guard) => this.#applies(guard, found)) ? 'refused' : found
    }
    if (found === null) return null

    // A rival is another guarded route that may lead to the same tasks.
    const rivals = guards.filter(
      (guard) =>
        guard.route !== found &&
        restrictsAccess(guard.route.config) &&
        this.#protects(guard, found),
    )
    if (rivals.length === 0) return found

    const resolved = resolvePath(withWholePrefix(path, found.config))
    const findRival = (reading: PathReading): Route | undefined => {
      const matches = (route: Route): boolean =>
        this.#predicateOf(route, reading)(request, resolved)
      const isOwn = matches(found)
      // A closed route names no service, so it cannot claim further segments that have their own route.
      const needsTasks = reading === 'script' && isOwn && this.#withPath.has(found)
      return rivals.find(({ route }) => {
        const takesPrecedence = !isOwn || route.rank < found.rank
        const mayClaim = !needsTasks || route.config.action.kind === 'forward'
        return takesPrecedence && mayClaim && matches(route)
      })?.route
    }

    // Further segments never take a request from a guard, because the other one may admit more clients.
    const isOpen = found.config.action.kind === 'forward' && !restrictsAccess(found.config)
    return findRival('whole') ?? (isOpen ? findRival('script') : undefined) ?? found
  }

  /**
   * Returns whether the task of `found` may get a path with empty or dot segments. The caller has
   * checked that the path matches the same rule with and without them. A task may also remove only some
   * of them, and ignore case or escapes besides. So no rule that decides on a guard may look that far.
   */
  admitsUnsanitised(request: EdgeRequest, found: Route): boolean {
    const { path } = request
    const kinds = found.config.middlewares.map(({ kind }) => kind)
    // Its server has rules for paths too, and is asked about one reading only.
    if (kinds.includes('forward-auth')) return false
    const hasParent = segmentsOf(path).split('/').includes('..')
    if (hasParent && this.#withPath.has(found)) return false
    const guards = this.#indexFor(found)
      .findAll(request)
      .filter((guard) => this.#protects(guard, found))
    if (guards.length === 0) return true
    // A URL parser takes the segment after a leading `//` for a host, and a cut could leave one.
    if (hasParent || path.startsWith('//') || kinds.some((kind) => cutsPath.has(kind))) return false
    const { matcher } = found.config
    const others = guards.filter(({ route }) => route !== found)
    if (others.length === 0 && !excludesPath(matcher)) return true
    const folder = commonFolderOf(path)
    const rules = [matcher, ...others.map(({ route }) => route.config.matcher)]
    return !rules.some((rule) => looksInto(rule, folder))
  }

  #indexFor(found: Route | null): HostIndex<GuardedRoute<Route>> {
    return found !== null && this.#withPath.has(found) ? this.#all : this.#byPath
  }

  /**
   * Whether a guard concerns a request that has matched `found`. A guard for any host concerns only
   * its own tasks, not every site of the cluster.
   */
  #applies({ route, hosts }: GuardedRoute<Route>, found: Route | null): boolean {
    return hosts !== anyRequest || this.#hasSameTasks(route, found)
  }

  /** Whether the guard may stand before the tasks of `found`. A closed route names no tasks. */
  #protects(guard: GuardedRoute<Route>, found: Route): boolean {
    if (guard.route.config.action.kind !== 'forward') return this.#applies(guard, found)
    return this.#hasSameTasks(guard.route, found)
  }

  /**
   * Whether two routes forward to the same service. A service has several upstreams if it has both
   * `mesh.route` and Traefik's labels.
   */
  #hasSameTasks({ config: { action } }: Route, other: Route | null): boolean {
    const otherAction = other?.config.action
    if (action.kind !== 'forward' || otherAction?.kind !== 'forward') return false
    return this.#serviceOf(action.upstream) === this.#serviceOf(otherAction.upstream)
  }

  #predicateOf(route: Route, reading: PathReading): ResolvedPredicate {
    return this.#predicates[reading].getOrInsertComputed(route, ({ config }) =>
      orNever(() => compileResolved(config.matcher, reading, restrictsAccess(config))),
    )
  }
}

/**
 * Returns the result of `compile`, or a predicate that never matches if it throws. A route with an
 * invalid rule reports that itself.
 */
function orNever<Predicate>(compile: () => Predicate): Predicate | (() => boolean) {
  return orNull(compile) ?? (() => false)
}

/**
 * Whether a route restricts access: it has a guard, is closed, or is a bare `noop@internal`, with
 * which operators block a path.
 */
const restrictsAccess = ({ middlewares, action }: HttpRoute): boolean =>
  middlewares.some(isGuard) ||
  (action.kind === 'respond' && action.status !== 404 && middlewares.length === 0)

/**
 * Whether a rule has a condition on the path. The prefix `/` does not count, because every path has
 * it.
 */
function namesPath(matcher: Matcher): boolean {
  if ('operands' in matcher) return matcher.operands.some(namesPath)
  if (matcher.kind === 'not') return namesPath(matcher.operand)
  if ('path' in matcher) return matcher.kind === 'path' || matcher.path !== '/'
  return matcher.kind === 'path-regexp'
}

function excludesPath(matcher: Matcher): boolean {
  if ('operands' in matcher) return matcher.operands.some(excludesPath)
  return matcher.kind === 'not' && namesPath(matcher.operand)
}

/** Reduces a rule to its conditions on the host. Returns `anyRequest` itself if it has none. */
function hostPartOf(matcher: Matcher): Matcher {
  if (matcher.kind === 'host' || matcher.kind === 'host-regexp') return matcher
  if (!('operands' in matcher)) return anyRequest
  const parts = matcher.operands.map(hostPartOf)
  const operands = parts.filter((part) => part !== anyRequest)
  const isOpen = matcher.kind === 'or' ? operands.length < parts.length : operands.length === 0
  return isOpen ? anyRequest : { kind: matcher.kind, operands }
}

/**
 * Returns the path with a slash after the prefix that the route strips. `stripprefix` also cuts
 * within a segment, and the task then gets the rest as a whole path.
 */
function withWholePrefix(path: string, { middlewares }: HttpRoute): string {
  const prefix = middlewares
    .flatMap((step) => (step.kind === 'strip-prefix' ? step.prefixes.map(encodePath) : []))
    .find((one) => path.startsWith(one))
  if (prefix === undefined || prefix === path) return path
  return `${prefix}/${path.slice(prefix.length)}`
}

/**
 * Resolves a path as far as any task may: without escapes, path parameters, dot segments and case.
 */
const resolvePath = (path: string): string => posix.normalize(segmentsOf(path)).toLowerCase()

/** Returns a path in lower case, up to the slash before its first empty or `.` segment. */
const commonFolderOf = (path: string): string =>
  segmentsOf(path)
    .toLowerCase()
    .replace(/\/(?:\.?\/.*|\.)$/s, '/')

/** Whether a rule may tell apart two paths that are `folder` without its last slash, or begin with it. */
function looksInto(matcher: Matcher, folder: string): boolean {
  if ('operands' in matcher) return matcher.operands.some((one) => looksInto(one, folder))
  if (matcher.kind === 'not') return looksInto(matcher.operand, folder)
  if (matcher.kind === 'path-regexp') {
    const start = literalStartOf(matcher.pattern).toLowerCase()
    return start.startsWith(folder) || folder.startsWith(start)
  }
  if (!('path' in matcher) || !namesPath(matcher)) return false
  const own = segmentsOf(matcher.path).toLowerCase()
  if (matcher.kind === 'path-segments') return own.replace(/\/$/, '').startsWith(folder)
  return (matcher.kind === 'path' ? `${own}/` : own).startsWith(folder)
}

/** Returns text with which every path that matches a pattern begins. It may be empty. */
const literalStartOf = (pattern: string): string =>
  pattern.includes('|') ? '' : (/^\^([\w/-]*)(?![*?{])/.exec(pattern)?.[1] ?? '')

/** Returns the paths above `path` that may name a script, without the root. */
const parentsOf = (path: string): string[] =>
  [...path.slice(0, maxScriptPathLength).matchAll(/(?<=.)\//g)].map(({ index }) =>
    path.slice(0, index),
  )

/**
 * Compiles a rule into a predicate on a path that `resolvePath` has resolved.
 *
 * @param isProtected - A guard names the paths of `matcher`, or an open route excludes them. Only such
 *   a path also matches with further segments.
 */
function compileResolved(
  matcher: Matcher,
  reading: PathReading,
  isProtected: boolean,
): ResolvedPredicate {
  const coversPathInfo = reading === 'script' && isProtected

  if ('operands' in matcher) {
    const operands = matcher.operands.map((operand) =>
      compileResolved(operand, reading, isProtected),
    )
    if (matcher.kind === 'or') return (request, path) => operands.some((one) => one(request, path))
    return (request, path) => operands.every((one) => one(request, path))
  }
  if (matcher.kind === 'not') {
    const operand = compileResolved(matcher.operand, reading, !isProtected)
    return (request, path) => !operand(request, path)
  }

  if (matcher.kind === 'path-regexp') {
    const pattern = RE2JS.compile(matcher.pattern, RE2JS.CASE_INSENSITIVE)
    return (_, path) =>
      pattern.test(path) || (coversPathInfo && parentsOf(path).some((one) => pattern.test(one)))
  }
  if (!('path' in matcher)) return compileMatcher(matcher, true)

  const own = resolvePath(matcher.path)
  if (matcher.kind === 'path-prefix') return (_, path) => path.startsWith(own)
  const bare = own.replace(/\/$/, '')
  if (matcher.kind === 'path' && (!coversPathInfo || bare === '')) {
    return (_, path) => path === bare || path === `${bare}/`
  }
  return (_, path) => path === bare || path.startsWith(`${bare}/`)
}
