// Observed state: what nodes report by gossip and what this node measures. None of it is in Raft.
// The field names of the records are wire names.
import type { NodeId } from '#mesh/base/ids.ts'
import type { EngineGuards } from './engine-guards.ts'
import type { Revision } from '#mesh/base/revision.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { RecordKey } from '#mesh/discovery/types.ts'
import type { Member } from '#mesh/membership/types.ts'
import type { NodeError } from './node-errors.ts'
import type { Remedy } from './remedies.ts'
import type { HostModePort, NodeDescription, ProbeStatus, TaskState } from './docker.ts'
import type { AliasRecord } from './edge/aliases/alias.ts'
import type { ContainerListing } from './edge/container-record.ts'

declare module '#mesh/discovery/types.ts' {
  interface RecordKinds {
    readonly 'address/': true
    readonly 'backup/': true
    readonly 'container/': true
    readonly 'edge/challenges': true
    readonly 'edge/container/': true
    readonly 'edge/listed': true
    readonly 'network/admitted': true
    readonly 'network/drained': true
    readonly 'node/incarnation': true
    readonly 'node/status': true
    readonly 'restore-point/': true
    readonly 'task/': true
    readonly 'transfer/': true
    readonly 'volume/': true
  }
}

/** The observed state of the cluster, as one node sees it. */
export interface Observed {
  readonly members: ReadonlyMap<NodeId, Member>
  /**
   * Task records by the node that published them, then by task id. A node can publish a record
   * for any id: only that of the task's own node counts (see `taskRecordOf`).
   */
  readonly tasks: ReadonlyMap<NodeId, ReadonlyMap<string, TaskRecord>>
  /** Stand-alone containers by the node that published them, then by container id. */
  readonly containers: ReadonlyMap<NodeId, ReadonlyMap<string, ContainerRecord>>
  /** What each node reports to the edge about its containers. No revision lists them. */
  readonly listings?: ReadonlyMap<NodeId, ContainerListing>
  /** Named volumes by the node that has them, then by name. */
  readonly volumes: ReadonlyMap<NodeId, ReadonlyMap<string, VolumeRecord>>
  /** The progress of transfers by their destination, then by transfer id. */
  readonly transfers?: ReadonlyMap<NodeId, ReadonlyMap<string, TransferRecord>>
  /** The reports on restore points by node, then by `RestorePoint.Id`. No revision lists them. */
  readonly restorePoints?: ReadonlyMap<NodeId, ReadonlyMap<string, RestorePointRecord>>
  /** What each node reports about the floating addresses, by node and then by address. */
  readonly addresses?: ReadonlyMap<NodeId, ReadonlyMap<string, AddressRecord>>
  readonly nodes: ReadonlyMap<NodeId, NodeRecord>
  /** The nodes whose daemon has not finished its restart. No revision lists them. */
  readonly restoring?: ReadonlySet<NodeId>
  /** Whether this node's ingress reaches each peer's data path. Absent if it has not tried. */
  readonly dataPath: ReadonlyMap<NodeId, boolean>
  /** Results of the managers' probes. A node without a problem has no entry. */
  readonly contacts: ReadonlyMap<NodeId, NodeContact>
  /** Raft's voters, if this node knows them. A revision lists a change under `contacts`. */
  readonly voters?: ReadonlySet<NodeId> | undefined
  /** Verifies the `proof` of a node's record. That is costly, so it is done only on demand. */
  readonly isProofValid?: (node: NodeId, record: VolumeRecord) => boolean
  /** Tells which entries changed since an earlier revision. If absent, any may have. */
  readonly revision?: Revision<ObservedKey>
}

/** Identifies an entry of `Observed`. `map` is the name of the field that holds it. */
export type ObservedKey =
  | {
      readonly map: 'members' | 'nodes' | 'restoring' | 'dataPath' | 'contacts'
      readonly node: NodeId
    }
  | { readonly map: 'tasks' | 'containers' | 'volumes'; readonly node: NodeId; readonly id: string }

/** The result of a manager's probe of another node. Workers do not probe. */
export interface NodeContact {
  /** The node is reachable over the mesh and receives catalog updates. */
  readonly isFollowing: boolean
  /** How far its wall clock is ahead of this node's. 0 if the difference is negligible. */
  readonly clockAheadMs: number
}

/** A snapshot of desired and observed state. It is the input of the orchestrator and of routing. */
export interface ClusterView {
  readonly catalog: CatalogReader
  readonly observed: Observed
}

/** A node's SWIM state, or `unseen` if this node has no membership entry for it. */
export type Presence = 'alive' | 'suspect' | 'dead' | 'left' | 'unseen'

/** Looks up the SWIM state of a node. */
export const presenceOf = (observed: Observed, node: NodeId): Presence =>
  observed.members.get(node)?.state ?? 'unseen'

/** Whether a node counts as up. A suspect counts as present until SWIM declares it dead. */
export const isPresent = (presence: Presence): boolean =>
  presence === 'alive' || presence === 'suspect'
/** The record of a task from the node that the catalog assigns it to; undefined if there is none. */
export function taskRecordOf(
  observed: Observed,
  task: { readonly id: string; readonly node: NodeId | null },
): TaskRecord | undefined {
  return task.node === null ? undefined : observed.tasks.get(task.node)?.get(task.id)
}

/** Whether a live node reports that the process of a task runs. */
export function hasProcess(
  observed: Observed,
  task: { readonly id: string; readonly node: NodeId | null },
): boolean {
  const record = taskRecordOf(observed, task)
  const isAlive = task.node !== null && isPresent(presenceOf(observed, task.node))
  return isAlive && record?.state === 'running' && record.pid > 0 && !record.isUnconfirmed
}

/** What a running container must achieve to be ready: first its health check, then its ports. */
export const startConditions = ['health', 'ports'] as const
export type StartCondition = (typeof startConditions)[number]

/** The codes of `TaskCause` that a node may report. */
export const taskErrorCodes = [
  'exited',
  'unhealthy',
  'interrupted',
  'ports-closed',
  'request-failed',
] as const
export type TaskErrorCode = (typeof taskErrorCodes)[number]

/** A new task that is refused for this long with 404 or 500 fails its update, unless the service sets a deadline. */
export const maxRefusalMs = 60_000

/** That time where visitors wait, and the update is rolled back by itself. The rollback then fits into the wait of the visitors. */
export const maxRefusalBeforeUndoMs = 20_000

/** The status with which a task has last answered the `ProbeRequest` of a port. */
export interface FailedProbe {
  readonly port: number
  readonly status: ProbeStatus
  /** The task has been refused with 404 or 500 for `maxRefusalMs`. */
  readonly isOverdue?: true
  /** It has been refused for `maxRefusalBeforeUndoMs`. */
  readonly isDueForUndo?: true
}

/** The value of the gossiped record `task/<task id>`: the task's state as its node reports it. */
export interface TaskRecord {
  readonly service: string
  readonly generation: number
  readonly state: TaskState
  readonly at: string
  readonly message: string
  readonly err: string
  /** The code of `err`, if a program acts on that error. */
  readonly errCode?: TaskErrorCode | undefined
  /** With `ports-closed`: where the task listens instead, such as `80` or `127.0.0.1:3000`. */
  readonly listeners?: readonly string[] | undefined
  /** With `request-failed`: the 404, 5xx or missing response of a task that still waits. */
  readonly failedProbe?: FailedProbe | undefined
  /** The answer to the `Task.BaselineRequest` with this id. `status` becomes `Baseline.OldStatus`. */
  readonly baseline?: { readonly id: string; readonly status?: ProbeStatus } | undefined
  /** The container was frozen by `docker pause`. */
  readonly isPaused?: boolean
  readonly containerId: string
  readonly exitCode: number | null
  /**
   * The id of the task's main process, or 0 without a process. A task can be `running` without one
   * while its engine is unreachable.
   */
  readonly pid: number
  /** The ingress may send connections to the task's open ports. */
  readonly serving: boolean
  readonly draining: boolean
  /** Tasks on overlay networks only: what a `starting` task waits for while its container runs. */
  readonly awaits?: StartCondition
  /**
   * Port list (`80,8000-8009`) → the address that this node's ingress dials: `host:port`, or `host`
   * if each port is dialled at its own number.
   */
  readonly targets: Readonly<Record<string, string>>
  /** A port list of the TCP target ports that have not accepted a connection yet, if any. */
  readonly closedPorts?: string
  /** A port list of the open TCP target ports that the task forwards to another machine, if any. */
  readonly forwardedPorts?: string
  /**
   * The IPv4 CIDRs of the container's networks, if it has target ports. Absent for a process and for
   * a container on the host's network.
   */
  readonly subnets?: readonly string[]
  /**
   * Tasks on overlay networks only: a port list of the first 16 ports that it was last seen to
   * listen on. Its successor waits for them before it gets connections from other services.
   */
  readonly listeningPorts?: string
  /** The first 64 host-mode ports that the node bound, if any. */
  readonly hostPorts?: readonly HostModePort[]
  /**
   * The paths of the first anonymous volumes that the task's image declares and its spec does not
   * mount, if any.
   */
  readonly imageVolumes?: readonly string[]
  /**
   * Not on the wire: the record is from before its node was silent, and the node has not confirmed
   * it since. The task may have ended.
   */
  readonly isUnconfirmed?: true
}

/**
 * The value of the gossiped record `container/<container id>`: a running stand-alone container on
 * attachable networks.
 */
export interface ContainerRecord {
  readonly name: string
  readonly hostname: string
  readonly attachments: readonly {
    readonly networkId: string
    /** The container's IPv4 address on the network, without a prefix length. */
    readonly address: string
    readonly aliases: readonly string[]
  }[]
  /** The name servers that its user chose with `--dns`, if any. */
  readonly dnsServers?: readonly string[]
  /** It is also on a network that is not an overlay, such as the engine's default bridge. */
  readonly hasOtherNetworks?: boolean
  /**
   * The id of its main process, if meshd is to forward the names that it does not know to the
   * engine's resolver in the container.
   */
  readonly resolverPid?: number
  /** Its labels declare routes. Unless its node is chosen for that, the edge tells the operator. */
  readonly hasRouteLabels?: boolean
}

/**
 * Says which volume and epoch the data on a node is a copy of. It is the public part of the file
 * `meshd.json` beside the data.
 */
export interface VolumeMarker {
  /** The id of the catalog object. */
  readonly id: string
  readonly epoch: number
}

/** Shows that a node has the secret of a marker. Both fields are base64url. */
export interface MarkerProof {
  /** The public key of the secret. */
  readonly key: string
  /** The signature over the marker and the id of the node. */
  readonly signature: string
}

/**
 * The value of the gossiped record `volume/<name>`. A node has one for each of its named volumes, for
 * each volume whose home it is, and for each survey that it answers.
 */
export interface VolumeRecord {
  /** The engine has a volume of this name. For a kept folder, the node has its path or its marker. */
  readonly exists: boolean
  /**
   * Whether the volume holds any data. If it does not exist, this describes the `Device` of a
   * survey.
   */
  readonly hasData: boolean
  readonly marker?: VolumeMarker
  /** Shows that the node has the marker's secret. */
  readonly proof?: MarkerProof
  /** It is empty or missing, and not the folder in which this node saw the data of this marker. */
  readonly isOtherFolder?: true
  /** A transfer wrote the marker, and this node has not seen it succeed. With epoch 0, data is being replaced. */
  readonly isUnconfirmed?: true
  /** The space that its data takes on disk. Absent until it is measured. */
  readonly sizeBytes?: number
  /** It lies on a network or FUSE file system, or has another driver. */
  readonly isShared?: true
  /** The `device` option of a local volume, such as the directory of `o=bind`. No other node uses it. */
  readonly device?: string
  /** The folder that has the data, if a link leads to it. */
  readonly realPath?: string
  /** What is at the path of a kept folder, unless that is a folder. */
  readonly pathKind?: 'file' | 'missing'
  /** Stands for its driver and options; see `optionsKeyOf`. Absent for a plain volume. */
  readonly optionsKey?: number
  /** meshd cannot read the engine's data root. There is no marker, and data is assumed. */
  readonly isOpaque?: true
  /** The folders beside `_data` that a move or a restore has set aside, the latest first. */
  readonly folders?: readonly string[]
  /** By folder: the latest modification time in it, once it is measured. The live copy has none. */
  readonly writtenAtMs?: Readonly<Record<string, number>>
  /**
   * The surveys that this record answers: the ids of the volumes without a home that the node knew
   * of before it looked.
   */
  readonly surveys?: readonly string[]
}

/** The value of the gossiped record `node/status`: a node's report about itself. */
export interface NodeRecord extends BackendVerdicts, IngressStatus, NetworkStatus {
  readonly description: NodeDescription
  /** The node accepts tasks: its container engine responds, and it is not shutting down. */
  readonly engineReady: boolean
  /** Why `engineReady` is false without a fault: the engine has yet to respond, or the daemon shuts down. */
  readonly phase?: 'starting' | 'stopping'
  /** The error of an engine that does not respond; otherwise empty. */
  readonly message: string
  /** The remedy for `message`. */
  readonly engineRemedy?: Remedy | undefined
  /** Why the node takes no tasks with secrets or configs; empty if it does. */
  readonly secretsError: string
  /** The daemon has yet to check its folder for secrets, so `secretsError` is no fault. */
  readonly isCheckingSecrets?: boolean
  /** The state of the edge's aliases on the node. */
  readonly edgeAliases?: readonly AliasRecord[]
  /** Why the node cannot write to its data directory. Absent while that disk is usable. */
  readonly diskFault?: DiskFault
  /**
   * Which of the node's disks is filling up. Absent while the disks of its engine and its data
   * directory have enough space.
   */
  readonly diskPressure?: DiskPressure
  /** The validity of its certificate. Absent until the agent has been given the certificate. */
  readonly certificate?: { readonly notBeforeMs: number; readonly notAfterMs: number }
  /**
   * The faults of the host that a person must repair. Each is a `HostFault`, unless the node is
   * newer. Absent until the node has looked.
   */
  readonly hostFaults?: readonly string[]
  /** Absent if the node does not see its engine's process. */
  readonly engineGuards?: EngineGuards
  /** The OOM kills in this node's tasks during the last day. Absent if there was none. */
  readonly oomKills?: readonly OomKills[] | undefined
  /** The latest stall and the latest shortage of memory in the last day. Absent if there was none. */
  readonly overloads?: readonly Overload[] | undefined
}

/** How long a node reports an overload. */
export const overloadRetentionMs: number = 24 * 3_600_000

/** A time in which a node's daemon has stalled, or its machine was short of memory. */
export interface Overload {
  readonly kind: 'memory' | 'stall'
  /** When it began and ended, by the node's wall clock. */
  readonly fromMs: number
  readonly toMs: number
  /** How long the daemon did not run in a stall. */
  readonly stalledMs: number
  /** The machine's memory in bytes, or its CPUs for a stall. */
  readonly capacity: number
  /** The three largest users of that capacity, the largest first. */
  readonly users: readonly OverloadUser[]
  /** The number of overloads of this kind in the last day, including this one. */
  readonly count: number
}

/**
 * What can use a machine's CPU and memory: the tasks of a service, a container that is no task, all
 * builds, and the rest.
 */
export const userKinds = ['service', 'container', 'builds', 'rest'] as const

/** One of the largest users of CPU or memory in an overload. */
export interface OverloadUser {
  readonly kind: (typeof userKinds)[number]
  /** The name of the service or the container. Empty for the other kinds. */
  readonly name: string
  /** The slot of the service's only task on the node. */
  readonly slot?: number
  /** Its part of `Overload.capacity`. */
  readonly amount: number
  /** Whether all tasks of the service have a limit of that resource. Absent for the other kinds. */
  readonly hasLimit?: boolean
}

/** The processes of a service that a node's kernel has killed for lack of memory, under one limit. */
export interface OomKills {
  /** The id of the service. */
  readonly service: string
  /** The memory limit of the tasks, or 0 if they had none. */
  readonly limitBytes: number
  readonly count: number
  /** The time of the last kill, by the node's wall clock. */
  readonly lastAtMs: number
}

/** How long an OOM kill is reported. */
export const oomRetentionMs: number = 24 * 3_600_000

/** The most entries in `NodeRecord.oomKills`. A node keeps those with the latest kills. */
export const maxOomServices = 16

/**
 * Which services and other backends do not serve the clients of one node. Only these verdicts are
 * gossiped, and no figure, so they rarely change.
 */
export interface BackendVerdicts {
  /** The ids of the backends whose requests keep failing. */
  readonly failingBackends?: readonly string[]
  /** The ids of the backends whose clients keep leaving without a response. */
  readonly unansweredBackends?: readonly string[]
  /** The wall-clock time of the last failure, for each listed backend whose failures have paused. */
  readonly failedUntil?: readonly { readonly id: string; readonly atMs: number }[]
}

/** The most entries in each list of `BackendVerdicts`. */
export const maxFailingBackends = 16

/**
 * The faults of a host that a node reports.
 *
 * - `replaced-files`: a process of meshd maps a program or a library that an update has replaced.
 * - `rules-flushed`: the engine's firewall rules are gone. `forwarding-off`: `net.ipv4.ip_forward`
 *   is 0.
 */
export const hostFaults = ['replaced-files', 'rules-flushed', 'forwarding-off'] as const

/** A change of the host that only a person can repair. */
export type HostFault = (typeof hostFaults)[number]

/** The fullest disk of a node, after its cleanup. The scheduler avoids a node that is `critical`. */
export interface DiskPressure {
  readonly level: 'high' | 'critical'
  readonly resource: 'space' | 'inodes'
  readonly path: string
}

/** Why a node cannot write to its data directory, or soon will not. */
export interface DiskFault {
  readonly kind: 'full' | 'hanging' | 'failing'
  readonly path: string
}

/** The part of a node's record that describes its networks. */
export interface NetworkStatus {
  /** Why the node takes no tasks with overlay networks. Absent if it does. */
  readonly networkError?: string
  readonly networkRemedy?: Remedy | undefined
  /** The ids of up to 64 overlay networks that `networkError` does not concern. */
  readonly usableNetworks?: readonly string[]
  /** Why the node cannot enforce the rules on calls. Absent if it can. */
  readonly guardError?: string
  readonly guardRemedy?: Remedy | undefined
  /**
   * The IPv4 CIDRs that the node uses apart from overlay networks: its routes, its name servers and
   * its engine's networks.
   */
  readonly localSubnets?: readonly string[]
  /**
   * The IPv4 CIDRs that no overlay network may overlap: the node's addresses, routers and name
   * servers, and its engine's networks. If it is absent, that holds for all of `localSubnets`.
   */
  readonly reservedSubnets?: readonly string[]
  /** The IPv4 CIDRs of its engine's bridge networks, apart from those of overlay networks. */
  readonly bridgeSubnets?: readonly string[]
  /** The node has the rules with which its ingress can dial tasks from a client's address. */
  readonly keepsClientAddresses?: boolean
}

/** The part of a node's record that describes its ingress. */
export interface IngressStatus {
  readonly ingressReady: boolean
  /** The I/O engine of the ingress and the reason for that choice, for display. */
  readonly ingressEngine?: string
  /** The previous ingress still accepts the clients. */
  readonly isHandingOver?: boolean
  /** The address of its published ports; absent if they listen on all addresses. */
  readonly publishAddr?: string
  /**
   * The node's IP address in the family that it does not advertise, or null if it has none. See
   * `Mesh.SecondaryHost`.
   */
  readonly secondaryHost?: string | null
  /** Published ports that this node could not bind, with the reason. */
  readonly portConflicts: Readonly<Record<string, string>>
  /** The remedies for `portConflicts`, by the same keys. */
  readonly portRemedies?: Readonly<Record<string, Remedy | undefined>>
  /** Ids of live nodes whose data path this node's ingress cannot reach, not even by a detour. */
  readonly unreachablePeers?: readonly string[]
  /**
   * Maps the id of each peer that the node reaches only by a detour to the id of the relay, or to
   * its own id for a call-back.
   */
  readonly detours?: Readonly<Record<string, string>>
}

/** The most detours that a node reports, so that its record stays within the size limit. */
export const maxReportedDetours = 128

/**
 * Where the tasks of a port find the client's address.
 *
 * - `source`: it is the source address of the connection. `partly`: only in some of the tasks.
 * - `header`: in `X-Forwarded-For`. `proxy-protocol`: in a PROXY header.
 * - `hidden`: nowhere, because of a label, or because the tasks or their nodes do not support it.
 */
export type ClientAddressMode = 'source' | 'partly' | 'header' | 'proxy-protocol' | 'hidden'

/** The state of one published port on one node. */
export interface IngressPort {
  readonly port: number
  readonly protocol: 'tcp' | 'udp'
  readonly mode: 'tcp' | 'udp' | 'http'
  readonly clientAddress?: ClientAddressMode
  readonly serviceId: string
  readonly serviceName: string
  /** The number of tasks that can receive traffic, on any node. */
  readonly tasks: number
  /** Running tasks whose target port has not accepted a connection yet. */
  readonly closedTargets?: { readonly tasks: number; readonly targetPort: number }
  /** The local addresses to listen on. `absent` means that the node does not have the address. */
  readonly addresses: readonly {
    readonly host: string
    readonly state: 'bound' | 'opening' | 'taken' | 'failed' | 'invalid' | 'absent'
  }[]
  /** It is bound address by address, because another program had it on one of them. */
  readonly isSharedPort?: boolean
  /** Why the port is closed on some or all addresses, each with a remedy. */
  readonly errors: readonly NodeError[]
}

/** The most generic resources that a node reports, so that its record stays small. */
export const maxGenericResources = 64
/** The most plugins of its engine that a node reports. */
export const maxPlugins = 32

/** The stages that the destination of a volume transfer reports, in their order. */
export const transferStages = ['preparing', 'copying', 'copied', 'installed', 'failed'] as const

/** The key of a `TransferRecord`. */
export const transferRecordKey = (id: string): RecordKey => `transfer/${id}`

/**
 * The progress of a volume transfer: the value of the gossiped record `transfer/<transfer id>`.
 * Only the destination's record counts.
 */
export interface TransferRecord {
  readonly stage: (typeof transferStages)[number]
  readonly copiedBytes: number
  /** The size of the data to copy, or 0 until it is known. */
  readonly totalBytes: number
  /** Why it failed, or why a step is being repeated. */
  readonly error: string
  readonly remedy?: Remedy | undefined
  /** The failure does not depend on the destination, so a drain tries no other. */
  readonly isSourceFault?: boolean
  /** The failure says nothing about the data or the nodes, so the leader starts another attempt. */
  readonly isInterrupted?: boolean
}

/** The longest text of an error in a `RestorePointRecord`. */
export const maxRestorePointErrorLength = 300

/** Most files that a `RestorePointRecord` names as changed. */
export const maxChangedFiles = 5

/**
 * The value of the gossiped record `restore-point/<id>`: the node has done its part of a phase, or has
 * failed. The id of a `DataComparison` is that of its service.
 */
export interface RestorePointRecord {
  /** The `RestorePoint.Step` of that phase. */
  readonly step: number
  readonly error?: string
  /** By volume id: why the node cannot copy a volume. */
  readonly refused?: Readonly<Record<string, string>>
  /**
   * The ids of the volumes that lack room. They are among the `refused` ones; or a rollback has failed with
   * `error`, and would work without their other restore points.
   */
  readonly withoutRoom?: readonly string[]
  /** A step on which the node is working. `step` is then 0, which is no report. */
  readonly begunStep?: number
  /** The space that the first copies take. */
  readonly bytes?: number
  /** For a `DataComparison`: a digest of the differences from the copies, which is empty if there are none. */
  readonly digest?: string
  /** The same for the data that has no copy. */
  readonly listing?: string
  /** Some of the files that have changed, each after the name of its volume. */
  readonly changed?: readonly string[]
}

/**
 * What a node does with a floating address. In every state but `none`, its kernel has the address.
 *
 * - `resuming`: its daemon has just started, and has found the address. Another node may have taken it over.
 * - `releasing`: it waits for a successor, and then for its open connections to end.
 */
export const claimStates = ['none', 'resuming', 'holding', 'releasing'] as const
export type ClaimState = (typeof claimStates)[number]

/** Why a node cannot hold a floating address, by its own account. `addresses/report.ts` words each. */
export const claimObstacles = [
  'stopping',
  'no-ingress',
  'publish-addr',
  'no-subnet',
  'no-carrier',
  'own',
  'router',
  'taken',
  'failed',
] as const
export type ClaimObstacle = (typeof claimObstacles)[number]

/** The most MAC addresses that a node reports for a floating address. */
export const maxReportedMacs = 16
/** The most closed ports that a node reports for a floating address. */
export const maxClosedPorts = 32

/** The value of the gossiped record `address/<IP address>`. Each node has one for each floating address. */
export interface AddressRecord {
  readonly state: ClaimState
  /** When the state began, by the node's wall clock. */
  readonly sinceMs: number
  readonly problem?: ClaimObstacle
  /** The errno name, if `problem` is `failed`. */
  readonly errno?: string
  /** The MAC addresses of all the node's interfaces, because Linux responds to ARP on each. */
  readonly macs: readonly string[]
  /** The node's own address in the subnet of the floating address. */
  readonly linkAddress?: string
  /** The MAC address of another machine that has responded for the address, and should not have. */
  readonly responder?: string
  /** A node that claims the address did not respond to this node's last probe. */
  readonly isHolderSilent?: true
  /**
   * The node is cut off from the segment: another claimant of the address is silent there, and its
   * router was silent too.
   */
  readonly isCutOff?: true
  /** The ports (`443`, `53/udp`) that its ingress could not open on the address. */
  readonly closedPorts?: readonly string[]
  /** Its ingress has stopped reporting to the daemon. */
  readonly isIngressSilent?: true
}
