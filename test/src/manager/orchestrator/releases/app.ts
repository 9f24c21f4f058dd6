// The shop with services that have no data, and the short forms that the tests of releases share.
import assert from 'node:assert/strict'
import { decodeDataSpec, draftVersion } from '#api/secrets/data-draft.ts'
import type { ContainerSpec, SecretReference } from '#model/container-spec.ts'
import { compiledEdgeOf, edgeObject } from '#model/cluster/edge.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { declaredNameOf } from '#model/edge/link/linked-router.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import { isGoingOn, releasesOf } from '#model/releases/release.ts'
import { dataByName } from '#model/secrets/data-object.ts'
import { servicesOf } from '#model/service.ts'
import { Labels, Shop, type ShopDeploy } from '../shop.ts'
import { settle } from './settle.ts'

/** What tests vary in a spec. */
export interface SpecOptions extends Pick<
  ContainerSpec,
  'Env' | 'Mounts' | 'Secrets' | 'PullOptions'
> {
  readonly replicas?: number
  readonly port?: number
  readonly host?: string
  /** The host name that its constraint names. */
  readonly on?: string
}

export function specOf(Name: string, Image: string, options: SpecOptions = {}): ServiceSpec {
  const { replicas: Replicas = 1, port, host, on, ...container } = options
  return {
    Name,
    Labels: { ...Labels, ...(host && { 'mesh.route': `${host}:80` }) },
    Mode: { Replicated: { Replicas } },
    TaskTemplate: {
      ContainerSpec: { Image, ...container },
      ...(on && { Placement: { Constraints: [`node.hostname==${on}`] } }),
    },
    ...(port && { EndpointSpec: { Ports: [{ PublishedPort: port, TargetPort: 80 }] } }),
  }
}

export const jobOf = (Name: string, Image: string, schedule?: string): ServiceSpec => ({
  Name,
  Labels: { ...Labels, ...(schedule && { 'mesh.job.schedule': schedule }) },
  Mode: { ReplicatedJob: {} },
  TaskTemplate: { ContainerSpec: { Image }, RestartPolicy: { Condition: 'none' } },
})

/** Keys specs by their names, as `Shop.submit` takes them. */
export const filesOf = (...specs: ServiceSpec[]): Record<string, ServiceSpec> =>
  Object.fromEntries(specs.map((spec) => [spec.Name, spec]))

/** A `Shop` with an edge, whose first release has added `api` and `worker`. The image `slow` does not get ready. */
export class App extends Shop {
  constructor(specs = [specOf('api', 'v1'), specOf('worker', 'v1')]) {
    super()
    this.slowImages.add('slow')
    this.apply([{ kind: 'create', object: edgeObject({ ...defaultEdgeSettings, Enabled: true }) }])
    if (specs.length > 0) this.succeed(filesOf(...specs))
  }

  /** What `started` has besides the shop's site and database. */
  get apps(): string[] {
    return this.started.filter((it) => it !== 'db db' && it !== 'web db')
  }

  /** The state of each release, the oldest first. */
  get history(): string[] {
    return releasesOf(this.catalog, 'shop')
      .map(({ State }) => State)
      .reverse()
  }

  /** The state of the newest release, with the code and the service of its cause. */
  get outcome(): string {
    const { State, Cause } = this.newest
    return [State, Cause?.Code, Cause?.Service].filter(Boolean).join(', ')
  }

  /** Each published port and each route, with its service. */
  get places(): string[] {
    const ports = servicesOf(this.catalog).flatMap(({ name, ports: own }) =>
      name === 'web' ? [] : own.map(({ publishedPort }) => `${name} ${publishedPort}`),
    )
    const routes = (compiledEdgeOf(this.catalog)?.routers ?? []).map(
      (it) => `${it.service.name} ${declaredNameOf(it).split('@')[0]}`,
    )
    return [...ports, ...new Set(routes)].sort()
  }

  /** Lets time pass until the newest release has ended or paused, and its services have followed. */
  runToEnd(): void {
    settle(this, () => !isGoingOn(this.newest))
  }

  /** Deploys without a restore point, and runs until the release has ended. */
  deployFiles(versions: Parameters<Shop['submit']>[0], options?: ShopDeploy): void {
    this.submit(versions, options)
    this.runToEnd()
  }

  succeed(versions: Parameters<Shop['submit']>[0], options?: ShopDeploy): void {
    this.deployFiles(versions, options)
    assert.equal(this.outcome, 'succeeded')
  }

  /** Rolls the code back, and runs until that release has ended. */
  rollBackCode(To?: number): void {
    this.beginRollback({ To })
    this.runToEnd()
  }

  /** Ends the wait of the tasks of the image `slow`. */
  endSlow(state: 'running' | 'failed'): void {
    this.slowImages.delete('slow')
    if (state === 'failed') this.failingImages.add('slow')
    this.runToEnd()
  }

  endJob(name: string): void {
    this.converge()
    this.report(this.tasksOf(name).at(-1) ?? assert.fail(`${name} does not run`), 'complete')
    this.converge()
  }

  /** Stores the next version of a secret as a deploy does, and returns it with the deploy's options. */
  stageSecret(Name: string, text: string, labels = {}): [SecretReference, ShopDeploy] {
    const { catalog, random } = this
    const spec = decodeDataSpec('secret', { Name, Labels: labels, Data: btoa(text) }).value
    const current = dataByName(catalog, 'secret', Name)
    const draft = draftVersion(spec, { kind: 'secret', catalog, random, current, isStaged: true })
    this.apply(draft.changes)
    const reference = { SecretID: draft.id, SecretName: Name, File: { Name } }
    return [reference, { Staged: [{ Kind: 'secret', ID: draft.id }] }]
  }

  /** Gives a service another version of its secret, as a rotation does. */
  moveToSecret(name: string, secret: SecretReference): void {
    const { TaskTemplate } = this.service(name).body.Spec
    const ContainerSpec = { ...TaskTemplate.ContainerSpec, Secrets: [secret] }
    this.patchSpec(name, { TaskTemplate: { ...TaskTemplate, ContainerSpec } })
  }

  /** Returns the id of the version of a service's only secret. */
  secretOf(name: string): string | undefined {
    return this.service(name).body.Spec.TaskTemplate.ContainerSpec.Secrets?.[0]?.SecretID
  }

  replicasOf(name: string): number | undefined {
    return this.service(name).body.Spec.Mode?.Replicated?.Replicas
  }
}
