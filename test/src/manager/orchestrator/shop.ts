// A stack whose deploys, restore points and comparisons a test advances by hand.
import assert from 'node:assert/strict'
import { beginForDeploy } from '#api/services/begin-restore-point.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { beginRollback, chooseRestorePoint } from '#model/data-rollback.ts'
import { withDeployNumber } from '#model/deploy-mark.ts'
import { namespaceLabel, type DeployTerms, type ServiceSpec } from '#model/docker.ts'
import type { ClusterView, RestorePointRecord } from '#model/observed.ts'
import { comparedMembersOf } from '#model/service-deploy.ts'
import { servicesOf } from '#model/service.ts'
import type { TaskView } from '#model/task.ts'
import {
  homesOf,
  promoteRestorePoint,
  restorePointOf,
  type RestorePoint,
} from '#model/volumes/restore-point.ts'
import { updateService } from '#test/support/api-writes.ts'
import { HomeCluster, volumeMount } from '../homes/home-cluster.ts'

export const Labels = { [namespaceLabel]: 'shop' }

type Report = Partial<RestorePointRecord>

interface ReleaseOptions {
  /** It has the number of the deploy before it. */
  readonly continues?: boolean
  readonly IsOptional?: boolean
  /** The number of services that it is to write, if it writes fewer at first. */
  readonly Size?: number
  readonly terms?: Readonly<Record<string, Partial<DeployTerms>>>
}

/** The stack `shop`: a site with uploads on `a`, and a private database on `b`. */
export class Shop extends HomeCluster {
  #reports = new Map<NodeId, Map<string, RestorePointRecord>>()
  #number = 0
  #terms = { ID: '', Size: 0 }

  constructor() {
    super()
    const EndpointSpec = { Ports: [{ PublishedPort: 80, TargetPort: 80 }] }
    this.deploy('web', { on: 'a', mounts: [volumeMount('uploads')], Labels, EndpointSpec })
    this.deploy('db', { on: 'b', mounts: [volumeMount('rows')], Labels })
    this.wait(10_000)
    this.failingImages.add('bad').add('bad2')
  }

  override get view(): ClusterView {
    const { catalog, observed } = super.view
    return #reports in this
      ? { catalog, observed: { ...observed, restorePoints: this.#reports } }
      : super.view
  }

  get point(): RestorePoint {
    return restorePointOf(this.catalog, 'shop') ?? assert.fail('there is no restore point')
  }

  /** The image and the state of each task that has been allowed to start, and has not ended. */
  get started(): string[] {
    const started = this.tasks.filter((it) => it.desired === 'running' && !it.hasEnded)
    return started.map(({ serviceName, spec }) => `${serviceName} ${spec.image}`).sort()
  }

  /** By name: where each service is in its deploy. */
  get states(): Record<string, string> {
    return Object.fromEntries(
      servicesOf(this.catalog).flatMap(({ name, body }) =>
        body.Deploy ? [[name, body.Deploy.State]] : [],
      ),
    )
  }

  get site(): TaskView {
    return this.tasksOf('web').at(-1) ?? assert.fail('the site has no task')
  }

  /** The terms of the last deploy. */
  get terms(): DeployTerms {
    return this.#terms
  }

  /** Does what `stack deploy` does, for new images by the names of their services. */
  release(images: Readonly<Record<string, string>>, options: ReleaseOptions = {}): void {
    const { continues, IsOptional, Size = Object.keys(images).length, terms = {} } = options
    if (!continues) this.#number++
    this.#terms = { ID: `deploy ${this.catalog.index}`, Size }
    const wanted = { Deploy: this.#number, IsOptional }
    this.apply(beginForDeploy(this, 'shop', wanted))
    for (const [name, image] of Object.entries(images)) {
      this.write(this.specWith(name, image), terms[name])
    }
    this.converge()
  }

  /** Writes a service as a part of the last deploy. */
  write(spec: ServiceSpec, terms: Partial<DeployTerms> = {}): void {
    const marked = withDeployNumber(spec, this.#number)
    this.apply(updateService(this, this.service(spec.Name), marked, { ...this.#terms, ...terms }))
  }

  specWith(name: string, Image: string): ServiceSpec {
    const { Spec } = this.service(name).body
    const ContainerSpec = { ...Spec.TaskTemplate.ContainerSpec, Image }
    return { ...Spec, TaskTemplate: { ...Spec.TaskTemplate, ContainerSpec } }
  }

  /** Lets the nodes report on the current phase, without a pass. */
  reportPhase(
    phase: RestorePoint['Phase'],
    byNode: Readonly<Record<string, Report | null>> = {},
  ): void {
    const { Id, Step: step, Phase } = this.point
    assert.equal(Phase, phase)
    for (const node of homesOf(this.point)) {
      const report = byNode[this.nameOf(node)]
      if (report !== null) this.#report(node, Id, { step, ...report })
    }
  }

  finish(phase: RestorePoint['Phase'], byNode: Readonly<Record<string, Report | null>> = {}): void {
    this.reportPhase(phase, byNode)
    this.converge()
  }

  /** Answers the comparisons that are asked now, by the names of their services. The default is no difference. */
  answerOnce(digests: Readonly<Record<string, string | null>> = {}): void {
    for (const { id, name, body } of comparedMembersOf(this.catalog)) {
      const step = body.Deploy.Comparison?.Step ?? 0
      const { [name]: digest = '' } = digests
      const report = digest === null ? { error: 'unreadable' } : { digest }
      for (const node of homesOf(this.point)) this.#report(node, id, { step, ...report })
    }
    this.converge()
  }

  /** Answers comparisons until the leader asks no more. */
  answer(digests: Readonly<Record<string, string | null>> = {}): void {
    for (let round = 0; round < 5; round++) this.answerOnce(digests)
    assert.deepEqual(comparedMembersOf(this.catalog), [])
  }

  /** Releases, and runs up to the pass that starts the new tasks. */
  startRelease(images: Readonly<Record<string, string>>, options?: ReleaseOptions): void {
    this.release(images, options)
    this.finish('copying')
    this.reportPhase('finishing')
    this.pass()
  }

  /** Does what `stack rollback --data` asks of the API. */
  beginRollback(): void {
    const { catalog } = this
    const point = chooseRestorePoint(catalog, 'shop') ?? assert.fail('there is no restore point')
    this.apply(promoteRestorePoint(catalog, 'shop', beginRollback(catalog, point, this.nowMs)))
  }

  /** Runs a rollback up to the phase `preparing`. */
  rollBack(): void {
    this.beginRollback()
    this.finish('checking')
  }

  #report(node: NodeId, id: string, record: RestorePointRecord): void {
    this.#reports.getOrInsertComputed(node, () => new Map()).set(id, record)
  }
}
