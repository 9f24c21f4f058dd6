// Turns the nodes' lines into the API's requests, with the names that an operator knows.
import { asData } from '#mesh/base/mesh-error.ts'
import { servedEdgeOf } from '#model/cluster/edge-containers.ts'
import type { LinkedRouter } from '#model/edge/link/linked-router.ts'
import type { CompiledEdge } from '#model/edge/compile.ts'
import { nameOfStep } from '#model/edge/resolve/middlewares.ts'
import { nodeById } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import type { TappedRequest } from '#model/responses/tap.ts'
import { serviceById } from '#model/service.ts'
import { taskById } from '#model/task.ts'
import type { TapLine } from '#wire/tap.ts'
import { escapeTapText } from '#wire/tap-limits.ts'
import { routerOf } from '../edge/route-explanation.ts'

/** A line, and the id of the node that has reported it. */
export type ReportedLine = TapLine & { readonly node: string; readonly isEarlier: boolean }

/** Renders the lines of a poll that was sent at the wall-clock time `polledAtMs`. */
export function renderRequests(
  view: ClusterView,
  lines: readonly ReportedLine[],
  polledAtMs: number,
): TappedRequest[] {
  const { catalog } = view
  const edge = servedEdgeOf(view)
  const names = edge && namesByEdge.getOrInsertComputed(edge, () => new EdgeNames(edge))
  const nodeName = (id: string): string => escapeTapText(nodeById(catalog, id)?.name ?? id)

  return lines.map((line) => {
    const { guardsMs, waitMs, connectMs, answerMs, sendMs } = line
    const router = names?.routerOf(line.route)
    const task = taskById(catalog, line.task)
    const container = names?.containers.get(line.task)
    const Service =
      (task && serviceById(catalog, task.serviceId)?.name) ?? container ?? line.service
    const TaskNode = nodeName(line.taskNode)
    const slot = task ? task.slot || TaskNode : line.taskSlot
    return {
      Time: new Date(polledAtMs - line.ageMs).toISOString(),
      Node: nodeName(line.node),
      RequestID: line.requestId,
      Client: line.client,
      Caller: line.caller,
      Method: line.method,
      Host: line.host,
      Path: line.path,
      UserAgent: line.userAgent ?? null,
      Status: line.status,
      Route: router ? escapeTapText(router.name) : line.route,
      Service,
      Task: slot ? `${Service}.${slot}` : (container ?? nameOfUnknownTask(line)),
      TaskNode,
      Middleware: stepName(router, line.stoppedAt),
      SlowestGuard: stepName(router, line.slowestStep),
      Reason: asData(line.reason),
      Retries: line.retries,
      DurationMs: roundToTenth(guardsMs + waitMs + connectMs + answerMs + sendMs),
      GuardsMs: roundToTenth(guardsMs),
      WaitMs: roundToTenth(waitMs),
      ConnectMs: roundToTenth(connectMs),
      AnswerMs: roundToTenth(answerMs),
      SendMs: roundToTenth(sendMs),
      IsFailed: line.notable === 'failed',
      IsEarlier: line.isEarlier,
    }
  })
}

/** Returns a server's address or a removed task's id. A stopped container has the short id that Docker shows. */
const nameOfUnknownTask = ({ task, taskNode }: TapLine): string =>
  task.endsWith(`.${taskNode}`) ? task.slice(0, task.indexOf('.')) : task

const roundToTenth = (value: number): number => Math.round(value * 10) / 10

/** Returns a middleware's name, or its kind if it has no name or the router has changed. */
function stepName(router: LinkedRouter | undefined, step: TapLine['stoppedAt']): string {
  if (step === null) return ''
  const config = router?.middlewares.filter(({ kind }) => kind !== 'retry').at(-step.fromEnd)
  return escapeTapText((config?.kind === step.kind && nameOfStep(config)) || step.kind)
}

const namesByEdge = new WeakMap<CompiledEdge, EdgeNames>()

/** The routers and the containers of a compiled edge, by the names that the ingress has for them. */
class EdgeNames {
  readonly containers = new Map<string, string>()
  readonly #edge: CompiledEdge
  readonly #routeNames: ReadonlySet<string>
  readonly #routers = new Map<string, LinkedRouter | undefined>()

  constructor(edge: CompiledEdge) {
    this.#edge = edge
    this.#routeNames = new Set(edge.routes.http.map(({ name }) => name))
    for (const { id, container } of edge.services) {
      if (container) this.containers.set(id, escapeTapText(container.name))
    }
  }

  routerOf(Name: string): LinkedRouter | undefined {
    if (!this.#routeNames.has(Name)) return undefined
    return this.#routers.getOrInsertComputed(Name, () =>
      routerOf(this.#edge, { Name, Protocol: 'http' }),
    )
  }
}
