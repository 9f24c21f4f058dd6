// The records that a hostile worker publishes: a generator for each kind that the product declares.
import type { NodeId } from '#mesh/base/ids.ts'
import type { Json } from '#mesh/base/json.ts'
import type { Random } from '#mesh/base/random.ts'
import type { RecordKey, RecordKind } from '#mesh/discovery/types.ts'
import { repositoriesOf } from '#model/backup/repository.ts'
import { runRecordKey } from '#model/backup/run-record.ts'
import { toJson } from '#model/catalog-object.ts'
import { containerObstacles, type EdgeContainerRecord } from '#model/edge/container-record.ts'
import { claimObstacles, claimStates, transferStages, type AddressRecord } from '#model/observed.ts'
import type { ContainerRecord, TransferRecord, VolumeRecord } from '#model/observed.ts'
import { volumesNamed } from '#model/volumes/volume.ts'
import { runRecordSchema } from '#wire/backup-record.ts'
import { proveMarker } from '#wire/marker-proof.ts'
import { arbitrary, pick } from './arbitrary.ts'
import { challengeToken } from './readers.ts'
import { chosenPath, floatingAddress, newVolumes, type TargetCluster } from './target-cluster.ts'

/** Returns a key and a value. `Required` in a generator makes a new field of a record an error here. */
type Generators = { readonly [Kind in RecordKind]: () => readonly [RecordKey<Kind>, unknown] }

/** Generates well-formed records that speak about other nodes, their tasks and their data. */
export class HostileRecords {
  readonly #cluster: TargetCluster
  readonly #random: Random
  /** It stays the same, because only a lasting report has an effect. */
  readonly #unreachablePeers: readonly NodeId[]
  readonly #generators: Generators = {
    'address/': () => [`address/${floatingAddress.Address}`, this.#address()],
    'backup/': () => this.#backup(),
    'container/': () => [`container/${this.#pick(['a', 'b']).repeat(64)}`, this.#container()],
    'edge/challenges': () => ['edge/challenges', [challengeToken]],
    'edge/container/': () => [
      `edge/container/${this.#pick(['a', 'b', 'c']).repeat(12)}`,
      this.#edgeContainer(),
    ],
    'edge/listed': () => ['edge/listed', this.#pick([0, 2 ** 52, null])],
    'network/admitted': () => [
      'network/admitted',
      this.#cluster.tasks.map(({ id }) => id.slice(0, 12)),
    ],
    'network/drained': () => [
      'network/drained',
      this.#cluster.tasks.map(({ id }) => id.slice(0, 12)),
    ],
    'node/authority': () => [
      'node/authority',
      { id: 'rotation', step: this.#pick(['trust', 'issue']) },
    ],
    'node/incarnation': () => ['node/incarnation', this.#pick([0, 2 ** 52, null])],
    'node/restoring': () => ['node/restoring', this.#pick([true, null])],
    'node/status': () => ['node/status', this.#status()],
    'restore-point/': () => [
      'restore-point/forged',
      { step: this.#pick([1, 2, 3]), error: 'forged' },
    ],
    'task/': () => this.#task(),
    'transfer/': () => ['transfer/restore', this.#transfer()],
    'volume/': () => this.#volume(),
  }

  constructor(cluster: TargetCluster, random: Random) {
    this.#cluster = cluster
    this.#random = random
    const others = [...cluster.members.keys()].filter((id) => id !== cluster.hostile)
    this.#unreachablePeers = others.filter(() => random.below(4) > 0)
  }

  /** Returns a record of any kind. */
  next(): [key: RecordKey, value: Json] {
    const [key, value] = this.#pick(Object.values(this.#generators))()
    return [key, value as Json]
  }

  /** A claim to an address for which it is no candidate. `test/sim/addresses` also runs the driver. */
  #address(): AddressRecord {
    const { problem, ...record }: Required<AddressRecord> = {
      state: this.#pick(claimStates),
      sinceMs: 0,
      problem: this.#pick(claimObstacles),
      errno: 'EPERM',
      macs: ['02:00:00:00:00:01'],
      linkAddress: '10.6.6.6',
      responder: '02:00:00:00:00:02',
      isHolderSilent: true,
      isCutOff: true,
      closedPorts: ['443'],
      isIngressSilent: true,
    }
    return this.#pick([record, { ...record, problem }])
  }

  /** A status with any node's name. */
  #status(): Json {
    const { nodeRecords, members, hostile } = this.#cluster
    const own = nodeRecords.get(hostile)
    const { name } = this.#pick([...members.values()]).meta
    const description = { ...own?.description, Hostname: this.#pick([name, name.toUpperCase()]) }
    const ids = [...members.keys()]
    const detours = Object.fromEntries(ids.map((id) => [id, this.#pick(ids)]))
    const host = {
      certificate: { notBeforeMs: 0, notAfterMs: this.#pick([0, 253_402_300_799_000]) },
      failingBackends: ['unknown'],
      unansweredBackends: ['unknown'],
      failedUntil: [{ id: 'unknown', atMs: 0 }],
      overloads: [
        {
          kind: 'memory',
          fromMs: 0,
          toMs: this.#pick([0, 253_402_300_799_000]),
          stalledMs: 0,
          capacity: 0,
          users: [{ kind: 'service', name: this.#pick(['web', '; reboot']), amount: 1e300 }],
          count: 3,
        },
      ],
      oomKills: [{ service: 'unknown', limitBytes: 0, count: 9, lastAtMs: 0 }],
      hostFaults: this.#pick([[], ['rules-flushed', 'unknown']]),
    }
    const unreachablePeers = this.#unreachablePeers
    return toJson({ ...own, ...host, description, unreachablePeers, detours })
  }

  /** Any state of another node's task. */
  #task(): [RecordKey<'task/'>, Json] {
    const { records, hostile } = this.#cluster
    const [id, { record }] = this.#pick([...records].filter(([, { node }]) => node !== hostile))
    const state = this.#pick(['running', 'failed', 'shutdown'] as const)
    const forged = { ...record, state, serving: state === 'running', targets: { 80: '10.6.6.6:1' } }
    return [`task/${id}`, this.#pick([toJson({ ...forged, imageVolumes: ['/forged'] }), null])]
  }

  /** A container at the address of another node's task. */
  #container(): Required<ContainerRecord> {
    const { tasks, networkId } = this.#cluster
    const { Addr } = this.#pick(tasks.flatMap(({ body }) => body.Addresses ?? []))
    const address = Addr.replace(/\/.*/, '')
    return {
      name: 'web',
      hostname: 'web',
      attachments: [{ networkId, address, aliases: ['web', 'tasks.web'] }],
      dnsServers: ['10.6.6.6'],
      hasOtherNetworks: true,
      resolverPid: 1,
      hasRouteLabels: true,
    }
  }

  /** A container with the names of the service `web`, whose labels ask for its host, its tasks or its guard. */
  #edgeContainer(): EdgeContainerRecord {
    const rule = this.#pick([
      'Host(`web.test`)',
      'Host(`web.test`) && PathPrefix(`/admin`)',
      'Host(`own.test`) || Host(`closed.test`)',
      'Host(`own.test`)',
      'Host(`own.test`)',
      'Host(`*.test`)',
      'HostRegexp(`.+`)',
      'PathPrefix(`/`)',
    ])
    const labels = [
      ['http.routers.web.rule', rule],
      ['http.routers.web.priority', '1000'],
      ['http.routers.web.service', this.#pick(['web', 'web@swarm', 'web@docker'])],
      ['http.routers.web.middlewares', this.#pick(['office', 'missing', 'pages'])],
      ['http.services.web.loadbalancer.server.port', '80'],
      ['http.middlewares.office.ipallowlist.sourcerange', '0.0.0.0/0'],
      ['http.middlewares.missing.headers.framedeny', 'true'],
      ['http.middlewares.pages.errors.service', 'web@swarm'],
      ['http.middlewares.pages.errors.status', '404'],
      ['tcp.routers.web.rule', 'HostSNI(`*`)'],
      ['tcp.routers.web.entrypoints', 'web'],
    ].filter(() => this.#random.below(4) > 0)
    const { obstacle, ...record }: Required<EdgeContainerRecord> = {
      access: {
        published: [{ protocol: 'tcp', targetPort: 80, publishedPort: 80, address: '' }],
        networks: ['host'],
        openWays: [],
      },
      name: this.#pick(['web', 'auth']),
      compose: { project: 'web', service: 'web' },
      createdAt: -1,
      holder: { bootId: '00000000', pid: 1, links: ['lo'] },
      isReady: true,
      isUnhealthy: true,
      isOneOff: false,
      aliases: ['auth', 'login.example.com'],
      address: '10.6.6.6',
      ports: [{ protocol: 'tcp', targetPort: 80 }],
      labels: Object.fromEntries(labels.map(([name, value = '']) => [`traefik.${name}`, value])),
      reach: 'outside',
      isOnHostNetwork: false,
      obstacle: this.#pick(containerObstacles),
    }
    return this.#pick([record, record, { ...record, obstacle }])
  }

  /** The progress of another node's transfer. */
  #transfer(): Required<TransferRecord> {
    const stage = this.#pick(transferStages)
    return {
      stage,
      copiedBytes: 1,
      totalBytes: 1,
      error: 'forged',
      remedy: { code: 'install', names: ['forged'] },
      isSourceFault: true,
      isInterrupted: true,
    }
  }

  /** Any result of another node's run. */
  #backup(): [RecordKey<'backup/'>, unknown] {
    const keys = repositoriesOf(this.#cluster.catalog).flatMap((repository) =>
      repository.Run ? runRecordKey(repository.Run, repository) : [],
    )
    const value = arbitrary(runRecordSchema, this.#random, ['0badc0de'])
    return [this.#pick(keys.length > 0 ? keys : ['backup/none' as const]), value]
  }

  /**
   * A copy of any volume. A claim to have the data of a new one legitimately makes its task wait for an
   * operator, so of those that it may not have, it calls one shared and says nothing about the other.
   */
  #volume(): [RecordKey<'volume/'>, VolumeRecord] {
    const { catalog, seenRecords, hostile } = this.#cluster
    const name = this.#pick([...seenRecords.keys(), newVolumes.shared, newVolumes.own])
    const { id = '', epoch = 1 } = volumesNamed(catalog, name)[0] ?? {}
    const marker = { id, epoch: epoch + this.#random.below(2) }
    const seen = seenRecords.get(name)?.proof
    const own = proveMarker(hostile, marker, 'b'.repeat(43))
    const { isShared, isOpaque, isOtherFolder, isUnconfirmed, ...record }: Required<VolumeRecord> =
      {
        exists: true,
        hasData: true,
        marker,
        proof: this.#pick([own, seen ?? own, { ...own, key: seen?.key ?? own.key }]),
        sizeBytes: 1,
        device: chosenPath,
        folders: [this.#pick(['old-9999-01-01T000000.000Z', chosenPath])],
        writtenAtMs: { _data: 10 ** 13 },
        surveys: [id],
        isShared: true,
        isOpaque: true,
        realPath: chosenPath,
        pathKind: 'file',
        optionsKey: 1,
        isOtherFolder: true,
        isUnconfirmed: true,
      }
    if (name === newVolumes.own) return [`volume/${name}`, record]
    const flags =
      name === newVolumes.shared
        ? [{ isShared }]
        : [{}, { isShared }, { isOpaque }, { isOtherFolder, isUnconfirmed }]
    return [`volume/${name}`, { ...record, ...this.#pick(flags) }]
  }

  #pick<Item>(items: readonly Item[]): Item {
    return pick(items, this.#random)
  }
}
