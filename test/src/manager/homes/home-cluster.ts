import assert from 'node:assert/strict'
import type { Mount } from '#model/container-spec.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { nodeById, nodesOf } from '#model/node.ts'
import type { VolumeRecord } from '#model/observed.ts'
import type { TaskView } from '#model/task.ts'
import { updateVolume, volumesOf, type Volume, type VolumeView } from '#model/volumes/volume.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'
import { proveMarker } from '#wire/marker-proof.ts'

export const volumeMount = (Source: string, more: Partial<Mount> = {}): Mount => ({
  Type: 'volume',
  Source,
  Target: `/${Source}`,
  ...more,
})

/** The properties of a service that tests vary. */
export interface StatefulOptions extends Partial<ServiceSpec> {
  readonly mounts?: readonly Mount[]
  /** The host name that its constraint names. */
  readonly on?: string
  readonly replicas?: number
  /** Two services with the same one do not write to a volume together. */
  readonly command?: string
}

export function statefulSpec(options: StatefulOptions = {}): Partial<ServiceSpec> {
  const {
    mounts: Mounts = [volumeMount('data')],
    on,
    replicas: Replicas = 1,
    command,
    ...spec
  } = options
  const Placement = { Constraints: on === undefined ? [] : [`node.hostname==${on}`] }
  const TaskTemplate = {
    ContainerSpec: { Image: 'db', Mounts, ...(command && { Args: [command] }) },
    Placement,
  }
  return { TaskTemplate, Mode: { Replicated: { Replicas } }, ...spec }
}

/** A `FakeCluster` with nodes `a`, `b` and `c`, which answer surveys and write markers. */
export class HomeCluster extends FakeCluster {
  /** Live nodes that do not answer. */
  readonly slow = new Set<string>()

  constructor(seed = 1) {
    super(seed)
    for (const name of ['a', 'b', 'c']) this.addNode(name)
    this.converge()
  }

  deploy(name: string, options: StatefulOptions = {}): void {
    this.addService(name, statefulSpec(options))
    this.converge()
  }

  /** Forces an update, and lets its monitor period pass. */
  redeploy(name: string): void {
    const { TaskTemplate } = this.service(name).body.Spec
    const ForceUpdate = (TaskTemplate.ForceUpdate ?? 0) + 1
    this.patchSpec(name, { TaskTemplate: { ...TaskTemplate, ForceUpdate } })
    for (let round = 0; round < 3; round++) this.wait(6000)
  }

  removeService(name: string): void {
    this.remove('service', this.service(name).id)
    this.converge()
  }

  wait(ms: number): void {
    this.converge()
    this.advance(ms)
    this.converge()
  }

  /** Makes a node the one that the scheduler would choose last. */
  burden(node: string): void {
    const count = this.catalog.index
    this.deploy(`load${count}`, { on: node, mounts: [], replicas: 3 })
  }

  setRecord(node: string, name: string, record: VolumeRecord): void {
    this.volumes.getOrInsertComputed(idOf(node), () => new Map()).set(name, record)
  }

  /** Lets a node report a copy of `data` whose marker has this secret, by default in the current epoch. */
  showMarker(node: string, secret: string, epoch = this.volume.epoch): VolumeRecord {
    const marker = { id: this.volume.id, epoch }
    const proof = proveMarker(idOf(node), marker, secret)
    const record = { exists: true, hasData: true, marker, proof }
    this.setRecord(node, 'data', record)
    return record
  }

  get volume(): VolumeView {
    const [volume, ...more] = volumesOf(this.catalog)
    assert.ok(volume !== undefined && more.length === 0)
    return volume
  }

  setVolume(body: Volume): void {
    this.apply([updateVolume(this.volume, body)])
  }

  /** `name@node` for every volume, sorted. */
  get homes(): string[] {
    return volumesOf(this.catalog)
      .map(({ name, home }) => `${name}@${this.nameOf(home)}`)
      .sort()
  }

  tasksOf(service: string): TaskView[] {
    const own = this.runnable.filter(({ serviceName }) => serviceName === service)
    return own.sort((left, right) => left.slot - right.slot)
  }

  /** The node of each runnable task by slot, or why it is pending. */
  placesOf(service: string): string[] {
    return this.tasksOf(service).map(({ node, body }) =>
      node === null ? (body.Status.Err ?? '') : this.nameOf(node),
    )
  }

  placeOf(service: string): string {
    return this.placesOf(service).join(' and ')
  }

  nameOf(node: string | null): string {
    return nodeById(this.catalog, node ?? '')?.name ?? 'none'
  }

  override runAgents(): boolean {
    let hasProgressed = false
    for (const { id: node, name: host } of nodesOf(this.catalog)) {
      if (this.members.get(node)?.state !== 'alive' || this.slow.has(host)) continue
      for (const { id, name, home, epoch, body } of volumesOf(this.catalog)) {
        const before = this.volumes.get(node)?.get(name)
        let after = before ?? { exists: false, hasData: false }
        if (home === null) after = { ...after, surveys: [...new Set(after.surveys).add(id)] }
        else if (home === node && body.Setup !== undefined) {
          after = { ...after, exists: true, hasData: true, marker: { id, epoch } }
        } else continue
        this.setRecord(host, name, after)
        hasProgressed ||= !jsonEqual(before, after)
      }
    }
    const isSettingUp = volumesOf(this.catalog).some(({ body }) => body.Setup !== undefined)
    return (hasProgressed && isSettingUp) || super.runAgents() || hasProgressed
  }
}
