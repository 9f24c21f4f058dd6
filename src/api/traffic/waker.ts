// Wakes a sleeping service for a client that the ingress of any node holds.
import { once } from 'node:events'
import type { IncomingMessage } from 'node:http'
import type { NodeId } from '#mesh/base/ids.ts'
import { withAbortTimeout } from '#platform/runtime/abort-timeout.ts'
import { managersOf, nodeById } from '#model/node.ts'
import { presenceOf } from '#model/observed.ts'
import { serviceById } from '#model/service.ts'
import { planWake } from '#model/traffic/sleep.ts'
import { isAsleep, trafficStateOf } from '#model/traffic/state.ts'
import type { ApiContext } from '../server/api-context.ts'
import { requestTo } from '../server/api-dialer.ts'

const requestTimeoutMs = 2000

/**
 * Stores the wake of a service and of those that it needs, if this manager sees it asleep. A write
 * that conflicts with another is left to the next request.
 *
 * @throws MeshError without a quorum.
 */
export async function storeWake(
  context: ApiContext,
  serviceId: string,
  origin: NodeId,
): Promise<void> {
  const { node, clock } = context.deps
  const { catalog } = context.localView()
  const service = serviceById(catalog, serviceId)
  const reason = `for a client on ${nodeById(catalog, origin)?.name ?? origin}`
  const changes = service === undefined ? [] : planWake(catalog, service, reason, clock.nowMs())
  // A nearly full disk must not keep a service asleep.
  if (changes.length > 0) await node.propose(changes, { isEssential: true })
}

/** Passes on the requests of this node's ingress, which repeats them while a client waits. */
export class Waker {
  readonly #context: ApiContext
  /** The ids of the services with a request in flight. */
  readonly #inFlight = new Set<string>()
  #failures = 0

  constructor(context: ApiContext) {
    this.#context = context
  }

  /** Does nothing unless the service sleeps, so the id needs no trust. */
  wake(serviceId: string): void {
    const { catalog } = this.#context.localView()
    const service = serviceById(catalog, serviceId)
    if (service === undefined || this.#inFlight.has(serviceId)) return
    if (!isAsleep(trafficStateOf(catalog, serviceId), service)) return
    this.#inFlight.add(serviceId)
    void this.#send(serviceId)
      .catch((error: unknown) => {
        this.#failures += 1
        this.#context.deps.log.debug({ service: service.name, err: error }, 'cannot wake a service')
      })
      .finally(() => this.#inFlight.delete(serviceId))
  }

  async #send(serviceId: string): Promise<void> {
    const { node, clock, dialApi } = this.#context.deps
    if (this.#context.isManager) return storeWake(this.#context, serviceId, node.self)
    const { catalog, observed } = this.#context.localView()
    const managers = managersOf(catalog).filter(({ id }) => presenceOf(observed, id) === 'alive')
    const manager = managers[this.#failures % managers.length]
    if (manager === undefined) throw new Error('no manager responds')
    await withAbortTimeout(clock, requestTimeoutMs, async (signal) => {
      const path = `/mesh/traffic/wake/${serviceId}`
      const request = requestTo(dialApi(manager.id), path, { method: 'POST', signal })
      const [response] = (await once(request.on('error', () => {}).end(), 'response')) as [
        IncomingMessage,
      ]
      if (response.resume().statusCode !== 200) throw new Error(`status ${response.statusCode}`)
    })
  }
}
