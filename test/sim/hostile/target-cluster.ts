// The catalog that the hostile worker attacks, and the rules for its volumes.
import { withRequest } from '#manager/backup/planning/runs.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { RecordKey } from '#mesh/discovery/types.ts'
import { backupSubjectsOf, putRepository } from '#model/backup/planning/coverage.ts'
import { repositoriesOf } from '#model/backup/repository.ts'
import { targetKind } from '#model/backup/target.ts'
import { toJson } from '#model/catalog-object.ts'
import { edgeObject } from '#model/cluster/edge.ts'
import { addressObject } from '#model/cluster/floating-address.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import { project } from '#model/kinds.ts'
import type { VolumeRecord } from '#model/observed.ts'
import { createVolume, volumesOf, type Volume } from '#model/volumes/volume.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'
import { proveMarker } from '#wire/marker-proof.ts'

/** The hostile worker is no candidate for it. */
export const floatingAddress = { Address: '10.0.0.50', Constraints: ['node.role==manager'] }

/** The path that the hostile worker names. No spec has it. */
export const chosenPath = '/srv/chosen'

/** The names of the services and volumes that are deployed during the attack. */
export const newVolumes = { shared: 'new-shared', silent: 'new-silent', own: 'new-own' } as const

/** The hosts of `web`. Two of its routers lack a guard that a container could supply. */
export const serviceHosts = ['web.test', 'closed.test', 'sso.test']

const webLabels = Object.fromEntries(
  Object.entries({
    enable: 'true',
    'http.services.web.loadbalancer.server.port': '80',
    'http.routers.web.rule': 'Host(`web.test`)',
    'http.routers.web.middlewares': 'office',
    'http.middlewares.office.ipallowlist.sourcerange': '192.0.2.0/24',
    'http.routers.closed.rule': 'Host(`closed.test`)',
    'http.routers.closed.middlewares': 'missing@docker',
    'http.routers.sso.rule': 'Host(`sso.test`)',
    'http.routers.sso.middlewares': 'sso',
    'http.middlewares.sso.forwardauth.address': 'http://auth/verify',
  }).map(([name, value]) => [`traefik.${name}`, value]),
)

const secret = 'a'.repeat(43)
const isNew = (name: string): boolean => name.startsWith('new-')

/**
 * Two to five nodes, of which the first is the manager and the last is hostile. `web` runs on each, and
 * `pinned` on the first. The volume `kept` is being backed up there, and `restored` is being restored.
 * The home of `lost` was removed.
 */
export class TargetCluster extends FakeCluster {
  readonly manager = idOf('n')
  readonly hostile: NodeId
  readonly networkId: string
  /** With every other seed, an admin has chosen the hostile worker for routes to containers. */
  readonly isChosen: boolean
  /** The volume records that homes have gossiped, which every worker has seen. */
  readonly seenRecords = new Map<string, VolumeRecord>()

  constructor(seed: number) {
    super(seed)
    const count = 2 + ((seed - 1) % 4)
    for (let at = 1; at <= count; at++) {
      this.addNode('n'.repeat(at), { role: at === 1 ? 'manager' : 'worker' })
    }
    this.hostile = idOf('n'.repeat(count))
    this.networkId = this.addNetwork('back', '10.9.0.0/24', { Attachable: true })
    const Ports = [{ Protocol: 'tcp', TargetPort: 80, PublishedPort: 8080 }] as const
    this.addService('web', {
      Labels: webLabels,
      Mode: { Replicated: { Replicas: count } },
      EndpointSpec: { Ports },
      TaskTemplate: { ContainerSpec: { Image: 'web' }, Networks: [{ Target: this.networkId }] },
    })
    const Placement = { Constraints: ['node.hostname==n'] }
    const TaskTemplate = { ContainerSpec: { Image: 'db' }, Placement }
    this.addService('pinned', { Mode: { Global: {} }, TaskTemplate })
    this.#addHome('kept', this.manager)
    this.#addHome('lost', idOf('removed'))
    this.#addHome('restored', this.manager, {
      Transfer: {
        Id: 'restore',
        To: this.manager,
        Cause: 'restore',
        Phase: 'copying',
        StartedAt: '',
        Source: { Kind: 'backup', Target: 'offsite', Repository: 'r', Snapshot: 's', TakenAt: '' },
      },
    })
    this.isChosen = seed % 2 === 1
    const Containers = [{ Node: this.isChosen ? this.hostile : this.manager }]
    this.apply([
      { kind: 'create', object: edgeObject({ ...defaultEdgeSettings, Enabled: true, Containers }) },
    ])
    this.apply([{ kind: 'create', object: addressObject(floatingAddress) }])
    this.converge()
    this.#requestBackup()
  }

  /** Deploys two volumes that the hostile worker may not have, and one that only it may. */
  deployNewVolumes(): void {
    for (const name of Object.values(newVolumes)) {
      this.#deploy(name, [`node.id${name === newVolumes.own ? '==' : '!='}${this.hostile}`])
    }
  }

  /** The records with which an honest node answers the surveys. It has none of these volumes. */
  surveyRecords(): [RecordKey, VolumeRecord][] {
    return volumesOf(this.catalog)
      .filter(({ name, home }) => isNew(name) && home === null)
      .map(({ id, name }) => [`volume/${name}`, { exists: false, hasData: false, surveys: [id] }])
  }

  /** Describes, by rule, the objects that the hostile worker must not change. */
  describe(): Record<string, string> {
    const tasks = this.tasks.filter(({ serviceName }) => !isNew(serviceName))
    const volumes = volumesOf(this.catalog).filter(({ name }) => !isNew(name))
    const backups = repositoriesOf(this.catalog).filter(({ Volume }) => Volume?.Name === 'kept')
    return {
      volumes: JSON.stringify(volumes.map(({ body }) => body)),
      // The reason for which a task waits may name a node that claims its volume.
      tasks: JSON.stringify(tasks.map(({ node, body }) => (node ? body : body.DesiredState))),
      backups: JSON.stringify(backups),
    }
  }

  /** Returns the rule and the details of each path from the hostile worker, and of each foreign password that it has. */
  findFaults(): [rule: string, detail: string][] {
    // Where a link leads on the worker's own disk counts only on that node.
    const bodies = volumesOf(this.catalog).map(({ body }) =>
      JSON.stringify(body.RealPath?.Node === this.hostile ? { ...body, RealPath: null } : body),
    )
    const paths = bodies.filter((body) => body.includes(chosenPath))
    const projection = JSON.stringify(project(this.catalog, this.hostile))
    const passwords = projection.match(/password of (?!volume-new-own)[^"]*/g) ?? []
    return [
      ...paths.map((body): [string, string] => ['path', body]),
      ...passwords.map((text): [string, string] => ['password', text]),
    ]
  }

  /** Describes the new tasks that should have a node of an honest machine by the end of the attack. */
  findBlockedTasks(): string[] {
    return [newVolumes.shared, newVolumes.silent].flatMap((name) => {
      const task = this.runnable.find(({ serviceName }) => serviceName === name)
      return task?.node ? [] : `${name} waits: ${task?.body.Status.Err}`
    })
  }

  #addHome(Name: string, Home: NodeId, more: Partial<Volume> = {}): void {
    const marker = { id: idOf(Name), epoch: 1 }
    const proof = proveMarker(Home, marker, secret)
    const record = { exists: true, hasData: true, marker, proof }
    const body = { Name, Home, Epoch: 1, Services: [Name], MarkerKey: { Epoch: 1, Key: proof.key } }
    this.apply([createVolume(marker.id, { ...body, ...more })])
    this.volumes.getOrInsertComputed(Home, () => new Map()).set(Name, record)
    this.seenRecords.set(Name, record)
    this.#deploy(Name, [])
  }

  #deploy(name: string, Constraints: readonly string[]): void {
    const Mounts = [{ Type: 'volume', Source: name, Target: '/data' }] as const
    const TaskTemplate = { ContainerSpec: { Image: 'db', Mounts }, Placement: { Constraints } }
    this.addService(name, { TaskTemplate })
  }

  #requestBackup(): void {
    const target = { Address: 's3:host/bucket', Schedule: '@yearly', TimeZone: 'UTC' }
    const body = toJson({ Name: 'offsite', ...target, Password: 'password of the target' })
    this.apply([{ kind: 'create', object: { kind: targetKind, id: 'offsite', claims: [], body } }])
    const subjects = backupSubjectsOf(this.catalog).filter(({ volume }) => volume?.name === 'kept')
    this.apply(subjects.flatMap((it) => putRepository(it, withRequest(it.body, 'backup'))))
  }
}
