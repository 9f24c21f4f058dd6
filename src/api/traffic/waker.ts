// Wakes a sleeping service for a client that the ingress of any node holds, or after the loss of its container.
import type { NodeId } from '#mesh/base/ids.ts'
import { managersOf, nodeById } from '#model/node.ts'
import { presenceOf } from '#model/observed.ts'
import { serviceById } from '#model/service.ts'
import { planWake, planWakeAfterLoss } from '#model/traffic/sleep.ts'
import { isAsleep, trafficStateOf } from '#model/traffic/state.ts'
import type { ApiDeps } from '../server/deps.ts'

type WakerDeps = Pick<ApiDeps, 'node' | 'view' | 'fanOut' | 'clock' | 'log'>

/**
 * Why a service is woken. `client`: a client waits for it. `container-lost`: its last container on
 * the requesting node was removed.
 */
type WakeCause = 'client' | 'container-lost'

const timeoutMs = 2000

/**
 * Stores the wake of a service and of those that it needs, if this manager sees it asleep. A write
 * that conflicts with another is left to the next request.
 *
 * @throws MeshError without a quorum.
 */
export async function storeWake(
  { node, view, clock }: WakerDeps,
  serviceId: string,
  origin: NodeId,
  cause: WakeCause,
): Promise<void> {
  const { catalog } = view()
  const service = serviceById(catalog, serviceId)
  if (service === undefined) return
  const reason = `for a client on ${nodeById(catalog, origin)?.name ?? origin}`
  const changes =
    cause === 'client'
      ? planWake(catalog, service, reason, clock.nowMs())
      : planWakeAfterLoss(catalog, service, origin, clock.nowMs())
  // A nearly full disk must not keep a service asleep.
  if (changes.length > 0) await node.propose(changes, { isEssential: true })
}

/**
 * Sends the wake requests of this node's ingress to a manager. The ingress repeats them while a
 * client waits.
 */
export class Waker {
  readonly #deps: WakerDeps
  /** The ids of the services with a request in flight. */
  readonly #inFlight = new Set<string>()
  #failures = 0

  constructor(deps: WakerDeps) {
    this.#deps = deps
  }

  /** Wakes a service if it sleeps, so the id needs no trust. A failure is only logged. */
  wake(serviceId: string, cause: WakeCause = 'client'): void {
    const { catalog } = this.#deps.view()
    const service = serviceById(catalog, serviceId)
    if (service === undefined || this.#inFlight.has(serviceId)) return
    if (!isAsleep(trafficStateOf(catalog, serviceId), service)) return
    this.#inFlight.add(serviceId)
    void this.#send(serviceId, cause)
      .catch((error: unknown) => {
        this.#failures += 1
        this.#deps.log.debug({ service: service.name, err: error }, 'cannot wake a service')
      })
      .finally(() => this.#inFlight.delete(serviceId))
  }

  async #send(serviceId: string, cause: WakeCause): Promise<void> {
    const { node, view, fanOut } = this.#deps
    if (node.role === 'manager') return storeWake(this.#deps, serviceId, node.self, cause)
    const { catalog, observed } = view()
    const managers = managersOf(catalog).filter(({ id }) => presenceOf(observed, id) === 'alive')
    const manager = managers[this.#failures % managers.length]
    if (manager === undefined) throw new Error('no manager responds')
    const path = `/mesh/traffic/wake/${serviceId}?cause=${cause}` as const
    const { status, message } = await fanOut.call(manager.id, { method: 'POST', path, timeoutMs })
    if (status !== 200) throw new Error(message)
  }
}
