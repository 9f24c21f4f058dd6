// A stack whose deploys, restore points and comparisons a test advances by hand.
import assert from 'node:assert/strict'
import type { ReleaseWrite } from '#api/releases/access.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { ServiceDependency } from '#model/dependencies.ts'
import { namespaceLabel, type ServiceSpec } from '#model/docker.ts'
import { nodesOf } from '#model/node.ts'
import type { ClusterView, RestorePointRecord } from '#model/observed.ts'
import { releaseIdOf, releasesOf, type Release } from '#model/releases/release.ts'
import type { RollbackChoice } from '#model/releases/rollback-target.ts'
import type { DeployRequest } from '#model/responses/releases.ts'
import { comparedMembersOf } from '#model/service-deploy.ts'
import { serviceByName, withStopped } from '#model/service.ts'
import type { TaskView } from '#model/task.ts'
import { homesOf, restorePointOf, type RestorePoint } from '#model/volumes/restore-point.ts'
import { deployStack, rollBackStack, type WrittenService } from '#test/support/release-writes.ts'
import { HomeCluster, volumeMount } from '../homes/home-cluster.ts'

export const Labels = { [namespaceLabel]: 'shop' }

type Report = Partial<RestorePointRecord>

/** By the name of a service: its new image, or its whole spec. */
type Versions = Readonly<Record<string, string | ServiceSpec>>

/** What a deploy has besides its specs. */
export interface ShopDeploy extends Partial<Omit<DeployRequest, 'Services'>> {
  /** By the name of a service: the rest of its part in the request. One without a version stays as it is. */
  readonly terms?: Readonly<Record<string, Partial<WrittenService>>>
}

/** Returns the terms of a service that starts once others are healthy. */
export const after = (...names: string[]): { Dependencies: ServiceDependency[] } => ({
  Dependencies: names.map((service) => ({
    service,
    condition: 'service_healthy',
    isRequired: true,
  })),
})

/** The stack `shop`: a site with uploads on `a`, and a private database on `b`. */
export class Shop extends HomeCluster {
  #reports = new Map<NodeId, Map<string, RestorePointRecord>>()

  constructor() {
    super()
    const EndpointSpec = { Ports: [{ PublishedPort: 8080, TargetPort: 80 }] }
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

  get newest(): Release {
    return releasesOf(this.catalog, 'shop')[0] ?? assert.fail('there is no release')
  }

  /** By name: where each service is whose turn in the newest release has come. */
  get states(): Record<string, string> {
    const { newest } = this
    return Object.fromEntries(
      newest.Services.flatMap(({ Name, Outcome }) => {
        const { ID, State } = serviceByName(this.catalog, Name)?.body.Deploy ?? {}
        const state = ID === releaseIdOf(newest) ? State : Outcome
        return state ? [[Name, state]] : []
      }),
    )
  }

  get site(): TaskView {
    return this.tasksOf('web').at(-1) ?? assert.fail('the site has no task')
  }

  /** Does what `stack deploy` asks of the API, without a pass. Returns the number of the release. */
  submit(versions: Versions, { terms = {}, ...options }: ShopDeploy = {}): number | null {
    const services = Object.keys({ ...versions, ...terms }).map((Name) => {
      const version = versions[Name]
      const Spec = typeof version === 'string' ? this.specWith(Name, version) : version
      return { Name, ...(Spec && { Spec }), ...terms[Name] }
    })
    return this.#store(deployStack(this, 'shop', services, options))
  }

  /** Deploys with a restore point, and runs until the leader waits for the homes. */
  release(versions: Versions, options: ShopDeploy = {}): void {
    this.submit(versions, { RestorePoint: 'required', ...options })
    this.converge()
  }

  specWith(name: string, Image: string): ServiceSpec {
    const { Spec, Inactive } = this.service(name).body
    const ContainerSpec = { ...Spec.TaskTemplate.ContainerSpec, Image }
    const spec = { ...Spec, TaskTemplate: { ...Spec.TaskTemplate, ContainerSpec } }
    return Inactive === undefined ? spec : withStopped(spec, false)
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
  answerOnce(digests: Readonly<Record<string, string | null>> = {}, changed: string[] = []): void {
    for (const { id, name, body } of comparedMembersOf(this.catalog)) {
      const step = body.Deploy.Comparison?.Step ?? 0
      const { [name]: digest = '' } = digests
      const report =
        digest === null ? { error: 'unreadable' } : { digest, listing: 'list', changed }
      for (const { id: node } of nodesOf(this.catalog)) this.#report(node, id, { step, ...report })
    }
    this.converge()
  }

  /** Lets the homes say that they have begun to list the data, without an answer. */
  beginListing(): void {
    for (const { id, body } of comparedMembersOf(this.catalog)) {
      const record = { step: 0, begunStep: body.Deploy.Comparison?.Step ?? 0 }
      for (const { id: node } of nodesOf(this.catalog)) this.#report(node, id, record)
    }
    this.converge()
  }

  /** Answers comparisons until the leader asks no more. */
  answer(digests: Readonly<Record<string, string | null>> = {}): void {
    for (let round = 0; round < 5; round++) this.answerOnce(digests)
    assert.deepEqual(comparedMembersOf(this.catalog), [])
  }

  /** Releases, and runs up to the pass that starts the new tasks. */
  startRelease(versions: Versions, options?: ShopDeploy): void {
    this.release(versions, options)
    this.finish('copying')
    this.reportPhase('finishing')
    this.pass()
  }

  /** Does what `stack rollback` asks of the API, by default with `--data`. Returns the number of the release. */
  beginRollback(choice: RollbackChoice = { HasData: true }): number | null {
    return this.#store(rollBackStack(this, 'shop', choice))
  }

  /** Runs a rollback up to the phase `preparing`. */
  rollBack(): void {
    this.beginRollback()
    this.finish('checking')
  }

  #store({ Number, transactions }: ReleaseWrite): number | null {
    for (const changes of transactions) this.apply(changes)
    return Number
  }

  #report(node: NodeId, id: string, record: RestorePointRecord): void {
    this.#reports.getOrInsertComputed(node, () => new Map()).set(id, record)
  }
}
