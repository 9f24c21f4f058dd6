// The operator and the clients of services with canaries, sleep and autoscaling.
import { unreachable } from '#mesh/base/assert.ts'
import { generateId } from '#mesh/base/ids.ts'
import type { Change } from '#mesh/catalog/types.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { servicesOf, withReplicas, type ServiceView } from '#model/service.ts'
import { endStep, stepOf } from '#model/traffic/canary.ts'
import {
  canaryOnTrial,
  isAsleep,
  replicasOf,
  storeTrafficState,
  trafficStateOf,
} from '#model/traffic/state.ts'
import { createService, rollBackService, updateService } from '#test/support/api-writes.ts'
import { ApiError } from '#api/server/api-error.ts'
import { createSmallNetwork, Networks, updateNode } from './services.ts'
import { portOfRelease } from './traffic-checker.ts'
import type { ControlWorld } from './world.ts'

/** By name: the HTTP port, the labels, and the requests per second and node that clients may send. */
const services = {
  shop: {
    port: 8100,
    labels: { 'mesh.canary': '30%:25s', 'mesh.scale': '2-5', 'mesh.scale.requests': '30' },
    rates: [8, 8, 30],
  },
  api: { port: 8200, labels: { 'mesh.canary': '0%,50%,100%:5s' }, rates: [8] },
  nap: {
    port: 8300,
    labels: { 'mesh.canary': '50%:5s', 'mesh.sleep': '12s' },
    rates: [0, 2],
  },
} as const

type ServiceName = keyof typeof services

const images = ['good-1', 'good-2', 'good-3', 'bad-4', 'bad-5', 'crash-6', 'missing-7']
const lastImage = 'good-9'
const actions = [
  'deploy',
  'promote',
  'promote',
  'rollback',
  'scale',
  'drain',
  'load',
  'load',
] as const

function specOf(Name: ServiceName, Image: string, Replicas = 2): ServiceSpec {
  const { port, labels } = services[Name]
  const Ports = [port, portOfRelease(port, Image)].map(
    (PublishedPort) => ({ Protocol: 'tcp', TargetPort: 80, PublishedPort }) as const,
  )
  return {
    Name,
    Labels: {
      ...labels,
      'mesh.reschedule': '2s',
      'mesh.drain': '2s',
      [`mesh.ingress.${port}.protocol`]: 'http',
    },
    TaskTemplate: { ContainerSpec: { Image }, RestartPolicy: { Delay: 1e9 }, Networks },
    Mode: { Replicated: { Replicas } },
    EndpointSpec: { Ports },
  }
}

/** Deploys, promotes and rolls back at random, and changes the load. */
export class TrafficOperator {
  /** The autoscaler goes down only after five minutes. */
  readonly convergenceMs = 480_000
  readonly #world: ControlWorld
  #stoppedAtMs: number | null = null
  #requests = 0

  constructor(world: ControlWorld) {
    this.#world = world
  }

  start(): void {
    const { clock, random, demand } = this.#world
    this.#write(createSmallNetwork(this.#world.manager))
    for (const [name, { rates }] of Object.entries(services)) {
      const spec = specOf(name as ServiceName, 'good-1')
      this.#write(...createService(this.#world.manager, generateId(random), spec))
      demand.set(name, rates[0])
    }
    clock.every(2500, () => (this.#stoppedAtMs === null ? this.#act() : this.#finish()))
  }

  /** From now on, it releases the last image until every service has it. */
  stop(): void {
    const { nowMs, log, demand } = this.#world
    this.#stoppedAtMs = nowMs
    for (const node of log.catalog.list('node')) {
      this.#write(updateNode(node, { Availability: 'active' }))
    }
    demand.set('shop', services.shop.rates[0]).set('nap', 2)
  }

  /** Describes what traffic control has yet to do, or returns null. */
  findDivergence(): string | null {
    const { catalog } = this.#world.log
    for (const service of servicesOf(catalog)) {
      const { id, name, template, body } = service
      const state = trafficStateOf(catalog, id)
      const isReleased = template.image === lastImage && !state.Canary && !body.Stable
      const isAtRest =
        name === 'nap'
          ? this.#hasServedNap() && isAsleep(state, service)
          : name !== 'shop' || replicasOf(state, service) === 2
      if (!isReleased || !isAtRest) return `${name} has ${template.image}: ${JSON.stringify(state)}`
    }
    return null
  }

  #hasServedNap(): boolean {
    return (this.#world.traffic.servedAtMs.get('nap') ?? 0) > (this.#stoppedAtMs ?? Infinity)
  }

  #finish(): void {
    if (this.#hasServedNap()) this.#world.demand.set('nap', 0)
    for (const service of servicesOf(this.#world.log.catalog)) {
      if (service.template.image === lastImage) this.#promote(service)
      else this.#deploy(service, lastImage)
    }
  }

  #act(): void {
    const world = this.#world
    const service = world.pick(servicesOf(world.log.catalog))
    const kind = world.pick(actions)
    world.eventCounts.count(`operator: ${kind}`)
    switch (kind) {
      case 'deploy':
        // Few requests reach `nap`, and little traffic proves little.
        return this.#deploy(
          service,
          world.pick(service.name === 'nap' ? images.slice(0, 3) : images),
        )
      case 'promote':
        return this.#promote(service)
      case 'rollback':
        return this.#rollBack(service)
      case 'scale': {
        const spec = withReplicas(service.body.Spec, 1 + world.random.below(3))
        return service.name === 'api' && spec !== null ? this.#update(service, spec) : undefined
      }
      case 'drain': {
        const Availability = world.pick(['active', 'active', 'drain'] as const)
        return this.#write(updateNode(world.pick(world.log.catalog.list('node')), { Availability }))
      }
      case 'load':
        return void world.demand.set(
          service.name,
          world.pick(services[service.name as ServiceName].rates),
        )
      default:
        return unreachable(kind)
    }
  }

  #deploy(service: ServiceView, image: string): void {
    const { Replicas } = service.body.Spec.Mode?.Replicated ?? {}
    this.#update(service, specOf(service.name as ServiceName, image, Replicas))
  }

  #update(service: ServiceView, spec: ServiceSpec): void {
    this.#write(...updateService(this.#world.manager, service, spec))
  }

  /** Ends a step without a time. A release that does not work gets no further than its first share. */
  #promote(service: ServiceView): void {
    const { log, clock } = this.#world
    const state = trafficStateOf(log.catalog, service.id)
    const canary = canaryOnTrial(state, service)
    if (canary?.StartedAt === undefined || canary.Failure !== undefined) return
    // At times `nap` has no client, so that its canary gets no evidence.
    const isHeld = service.name === 'nap' && canary.Hold !== undefined
    const isWaiting = stepOf(canary, service)?.durationMs === null || isHeld
    const mayGoOn = service.template.image.startsWith('good') || canary.Percent === 0
    if (!isWaiting || !mayGoOn) return
    const after = endStep(state, canary, service, { reason: 'by hand', nowMs: clock.nowMs() })
    this.#write(storeTrafficState(log.catalog, service.id, after))
  }

  #rollBack(service: ServiceView): void {
    const { manager, random } = this.#world
    if (service.stable === null || random.below(2) === 0) return
    try {
      this.#write(...rollBackService(manager, service.id))
    } catch (error) {
      if (!(error instanceof ApiError)) throw error
      this.#world.report('way back', error.message)
    }
  }

  #write(...changes: Change[]): void {
    const { log, clock } = this.#world
    log.append({ request: `operator ${this.#requests++}`, atMs: clock.nowMs(), changes })
  }
}
