import { withRequest } from '#manager/backup/planning/runs.ts'
import { unreachable } from '#mesh/base/assert.ts'
import { generateId } from '#mesh/base/ids.ts'
import type { Change, StoredObject } from '#mesh/catalog/types.ts'
import { backupSubjectsOf, putRepository } from '#model/backup/planning/coverage.ts'
import { targetKind, type BackupTarget } from '#model/backup/target.ts'
import { toJson, typedBody } from '#model/catalog-object.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { groupOf, startTransfer } from '#model/volumes/transfer-groups.ts'
import { adoptedVolume, updateVolume, volumesOf, type VolumeView } from '#model/volumes/volume.ts'
import { createService, updateService } from '#test/support/api-writes.ts'
import { serviceView } from '#model/service.ts'
import { createSmallNetwork, renamedSpecs, specs, updateNode } from './services.ts'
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
  'adopt',
  'prune',
  'redeploy',
  'rename',
  'unmount',
  'move',
  'move',
] as const
const zones = ['a', 'b', 'c']

const target: BackupTarget = {
  Name: 'offsite',
  Address: 's3:backups.test/cluster',
  Password: 'secret',
  Schedule: '0 3 * * *',
  TimeZone: 'UTC',
}
const backupPeriodMs = 20_000

const targetObject = (body: BackupTarget) => ({
  kind: targetKind,
  id: body.Name,
  claims: [],
  body: toJson(body),
})

/** Makes a random change to a service or a node every few seconds. */
export class Operator {
  /** The time that the cluster has to converge after the last fault. */
  readonly convergenceMs = 180_000
  readonly #world: ControlWorld
  /** Volumes that may have been deleted at their home. Their tasks wait for an adoption. */
  readonly #pruned = new Set<string>()
  #isStopped = false
  #requests = 0

  constructor(world: ControlWorld) {
    this.#world = world
  }

  start(): void {
    this.#write(createSmallNetwork(this.#world.manager), {
      kind: 'create',
      object: targetObject(target),
    })
    this.#world.clock.every(backupPeriodMs, () => this.#requestBackup())
    for (const spec of [...specs, ...renamedSpecs]) this.#create(spec)
    this.#scheduleNext()
  }

  /** Sets the final desired state: working images, and all nodes active and eligible. */
  stop(): void {
    this.#isStopped = true
    // The runs that have begun must end. No other may start, because it would be a write of a stable cluster.
    const object = targetObject({ ...target, IsReadOnly: true })
    this.#write({ kind: 'update', object, ifVersion: null })
    for (const node of this.#objects('node')) {
      this.#write(updateNode(node, { Availability: 'active', Labels: { zone: 'a' } }))
    }
    for (const volume of volumesOf(this.#world.log.catalog)) {
      if (this.#pruned.has(volume.name)) this.#adopt(volume)
    }
    if (renamedSpecs.every(({ Name }) => this.#service(Name))) this.#rename()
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
      case 'adopt':
        return this.#withVolume((volume) => this.#adopt(volume))
      case 'prune':
        return this.#withVolume((volume) => this.#prune(volume))
      case 'move':
        return this.#withVolume((volume) => this.#move(volume))
      case 'unmount':
        return this.#withVolume((volume) => this.#unmount(volume))
      case 'rename':
        return this.#rename()
      case 'redeploy':
        return this.#redeploy(this.#world.pick(specs.filter(hasMounts)))
      default:
        return unreachable(kind)
    }
  }

  #scale(object: StoredObject): void {
    const spec = specOf(object)
    if (spec.Mode?.Replicated === undefined) return
    // Replicas that share a name from the start have no home, and no rule for their data.
    const hasHome = volumesOf(this.#world.log.catalog).some(
      ({ name, home }) => name === 'store' && home !== null,
    )
    if (spec.Name === 'store' && !hasHome) return
    const Replicas = this.#world.random.below(hasMounts(spec) ? 4 : 7)
    this.#update(object, { ...spec, Mode: { Replicated: { Replicas } } })
  }

  #withVolume(act: (volume: VolumeView) => void): void {
    const volumes = volumesOf(this.#world.log.catalog).filter(({ home }) => home !== null)
    if (volumes.length > 0) act(this.#world.pick(volumes))
  }

  #adopt(volume: VolumeView): void {
    const world = this.#world
    const setup = world.pick(['as-is', 'empty'] as const)
    world.checker.volumes.onChoice(volume.name)
    this.#pruned.delete(volume.name)
    this.#write(updateVolume(volume, adoptedVolume(volume, world.pick(world.machines).id, setup)))
  }

  #move(volume: VolumeView): void {
    const { log, random, machines, clock } = this.#world
    if (volume.body.Transfer !== undefined || volume.body.Setup !== undefined) return
    const To = this.#world.pick(machines.filter(({ id }) => id !== volume.home)).id
    const fields = { Id: generateId(random), To, StartedAt: formatRfc3339(clock.nowMs()) }
    const bodies = startTransfer(groupOf(log.catalog, volume), { ...fields, Cause: 'move' })
    this.#write(...bodies.map(([member, body]) => updateVolume(member, body)))
  }

  #requestBackup(): void {
    const subjects = backupSubjectsOf(this.#world.log.catalog).filter(({ volume }) => volume)
    if (this.#isStopped || subjects.length === 0) return
    const subject = this.#world.pick(subjects)
    this.#write(...putRepository(subject, withRequest(subject.body, 'backup')))
  }

  #prune({ name }: VolumeView): void {
    this.#pruned.add(name)
    for (const { engine } of this.#world.machines) engine.pruneVolume(name)
  }

  /** Only a folder in which the home has seen data is protected. */
  #unmount({ name, home }: VolumeView): void {
    const { machines, random } = this.#world
    const engine = machines.find(({ id }) => id === home)?.engine
    if (engine?.disk.isConfirmed(name)) engine.unmountVolume(name, 3000 + random.below(20_000))
  }

  /** Deploys the other name without `--prune`, or removes one if both exist. */
  #rename(): void {
    const missing = renamedSpecs.find(({ Name }) => this.#service(Name) === undefined)
    if (missing !== undefined) return this.#create(missing)
    const ref = this.#service(this.#world.pick(renamedSpecs).Name)
    if (ref !== undefined) this.#write({ kind: 'delete', ref, ifVersion: null })
  }

  /** Like `stack rm` and `stack deploy` without a pause: the old containers are still stopping. */
  #redeploy(spec: ServiceSpec): void {
    const object = this.#service(spec.Name)
    if (object !== undefined) this.#write({ kind: 'delete', ref: object, ifVersion: null })
    this.#create(spec)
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
    const { random, manager } = this.#world
    this.#write(...createService(manager, generateId(random), spec))
  }

  #update(object: StoredObject, spec: ServiceSpec): void {
    this.#write(...updateService(this.#world.manager, serviceView(object), spec))
  }

  /** Commits directly. How a client reaches a manager is outside this simulation. */
  #write(...changes: Change[]): void {
    const { log, clock } = this.#world
    const request = `operator ${this.#requests++}`
    log.append({ request, atMs: clock.nowMs(), changes })
  }

  #objects(kind: string): readonly StoredObject[] {
    return this.#world.log.catalog.list(kind)
  }

  #service(name: string): StoredObject | undefined {
    return this.#objects('service').find((object) => specOf(object).Name === name)
  }
}

const hasMounts = (spec: ServiceSpec): boolean =>
  spec.TaskTemplate.ContainerSpec.Mounts !== undefined

const specOf = (object: StoredObject): ServiceSpec => typedBody('service', object).Spec

function withImage(spec: ServiceSpec, Image: string): ServiceSpec {
  const { TaskTemplate } = spec
  const ContainerSpec = { ...TaskTemplate.ContainerSpec, Image }
  return { ...spec, TaskTemplate: { ...TaskTemplate, ContainerSpec } }
}
