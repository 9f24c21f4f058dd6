import { unreachable } from '#mesh/base/assert.ts'
import { generateId } from '#mesh/base/ids.ts'
import type { Change, StoredObject } from '#mesh/catalog/types.ts'
import { typedBody } from '#model/catalog-object.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { createNetwork, createService, specs, updateNode, updateService } from './services.ts'
import type { ControlWorld } from './world.ts'

const images = ['good-1', 'good-2', 'good-3', 'slow-1', 'crash-1', 'missing-1']
const actions = [
  'image',
  'image',
  'image',
  'scale',
  'drain',
  'label',
  'constraint',
  'remove',
  'force',
] as const
const zones = ['a', 'b', 'c']

/** Makes a random change to a service or a node every few seconds. */
export class Operator {
  readonly #world: ControlWorld
  #isStopped = false
  #requests = 0

  constructor(world: ControlWorld) {
    this.#world = world
  }

  start(): void {
    this.#write(createNetwork)
    for (const spec of specs) this.#create(spec)
    this.#scheduleNext()
  }

  /** Sets the final desired state: working images, and all nodes active and eligible. */
  stop(): void {
    this.#isStopped = true
    for (const node of this.#objects('node')) {
      this.#write(updateNode(node, { Availability: 'active', Labels: { zone: 'a' } }))
    }
    for (const spec of specs) {
      const last = withImage(spec, spec.Name === 'batch' ? 'once-9' : 'good-9')
      const object = this.#service(spec.Name)
      if (object === undefined) this.#create(last)
      else this.#update(object, last)
    }
  }

  #scheduleNext(): void {
    const { clock, random } = this.#world
    clock.after(1000 + random.below(6000), () => {
      if (this.#isStopped) return
      this.#act()
      this.#scheduleNext()
    })
  }

  #act(): void {
    const { eventCounts } = this.#world
    const node = this.#world.pick(this.#objects('node'))
    const spec = this.#world.pick(specs)
    const object = this.#service(spec.Name)
    if (object === undefined) return this.#create(spec)
    const kind = this.#world.pick(actions)
    eventCounts.count(`operator: ${kind}`)
    switch (kind) {
      case 'image':
        return this.#update(object, withImage(specOf(object), this.#world.pick(images)))
      case 'scale':
        return this.#scale(object)
      case 'drain': {
        const Availability = this.#world.pick(['active', 'active', 'drain', 'pause'] as const)
        return this.#write(updateNode(node, { Availability }))
      }
      case 'label':
        return this.#write(updateNode(node, { Labels: { zone: this.#world.pick(zones) } }))
      case 'constraint':
        return this.#constrain(object)
      case 'remove':
        return this.#write({ kind: 'delete', ref: object, ifVersion: object.version })
      case 'force':
        return this.#force(object)
      default:
        return unreachable(kind)
    }
  }

  #scale(object: StoredObject): void {
    const spec = specOf(object)
    if (spec.Mode?.Replicated === undefined) return
    const Replicas = this.#world.random.below(7)
    this.#update(object, { ...spec, Mode: { Replicated: { Replicas } } })
  }

  #force(object: StoredObject): void {
    const { TaskTemplate, ...rest } = specOf(object)
    const ForceUpdate = (TaskTemplate.ForceUpdate ?? 0) + 1
    this.#update(object, { ...rest, TaskTemplate: { ...TaskTemplate, ForceUpdate } })
  }

  #constrain(object: StoredObject): void {
    const spec = specOf(object)
    const Constraints = [`node.labels.zone!=${this.#world.pick(zones)}`]
    const Placement = { ...spec.TaskTemplate.Placement, Constraints }
    this.#update(object, { ...spec, TaskTemplate: { ...spec.TaskTemplate, Placement } })
  }

  #create(spec: ServiceSpec): void {
    const { random, log } = this.#world
    this.#write(createService(generateId(random), spec, log.index + 1))
  }

  #update(object: StoredObject, spec: ServiceSpec): void {
    this.#write(updateService(this.#world.log.catalog, object, spec))
  }

  /** Commits directly. How a client reaches a manager is outside this simulation. */
  #write(change: Change): void {
    const { log, clock } = this.#world
    const request = `operator ${this.#requests++}`
    log.append({ request, atMs: clock.nowMs(), changes: [change] })
  }

  #objects(kind: string): readonly StoredObject[] {
    return this.#world.log.catalog.list(kind)
  }

  #service(name: string): StoredObject | undefined {
    return this.#objects('service').find((object) => specOf(object).Name === name)
  }
}

const specOf = (object: StoredObject): ServiceSpec => typedBody('service', object).Spec

function withImage(spec: ServiceSpec, Image: string): ServiceSpec {
  const { TaskTemplate } = spec
  const ContainerSpec = { ...TaskTemplate.ContainerSpec, Image }
  return { ...spec, TaskTemplate: { ...TaskTemplate, ContainerSpec } }
}
