// What nodes observe for `meshctl doctor`. `NodeObservation` travels between nodes as JSON, so its
// field names are wire names. In every probe, `error` is null after a success, and otherwise an
// errno name or a short phrase.
import type { SwarmServiceObservation } from '../cluster/swarm-import.ts'
import type { ProgramProblems } from '../backup/programs.ts'
import type { LegoReport } from '../certificates/lego-problem.ts'
import type { CertificateReport } from '../certificates/certificate-report.ts'
import type { Node } from '../docker.ts'
import type { FilteredPort } from './filtered-port.ts'
import type { ClusterCalls } from '../calls/cluster-calls.ts'
import type { ManagerInventory } from '../images/report.ts'
import { nodeById } from '../node.ts'
import type { ClusterView, DiskFault, DiskPressure } from '../observed.ts'
import type { IngressError } from '../responses/extensions.ts'
import type { ApiImage } from '../responses/images.ts'
import { servicesOf } from '../service.ts'
import { tasksOfService } from '../task.ts'
import { countOf, namesOf } from '../formats/words.ts'
import type { Remedy } from '../remedies.ts'
import type { NodeError } from '../node-errors.ts'

/** Why a manager cannot use a backup target. */
export interface TargetProblem extends NodeError {
  /** The name of the target. */
  readonly target: string
}

/** The four cluster ports, by default 2377/tcp, 7946/tcp, 7946/udp and 4789/tcp. */
export const clusterPortKinds = ['control', 'gossip-tcp', 'gossip-udp', 'data-path'] as const

export type ClusterPortKind = (typeof clusterPortKinds)[number]

/** Returns the `host:port` that a node advertises for one of its cluster ports. */
export function clusterAddressOf(mesh: Node['Mesh'], kind: ClusterPortKind): string {
  if (kind === 'control') return mesh.ControlAddress
  return kind === 'data-path' ? mesh.DataPathAddress : mesh.GossipAddress
}

/** A probe of one cluster port of a node. It dials the advertised address, and takes no detour. */
export interface PeerProbe {
  readonly node: string
  readonly kind: ClusterPortKind
  /** The probed port and its protocol, such as `7946/udp`. */
  readonly port: string
  readonly error: string | null
  /** The probe got no response, which a lost packet can explain. */
  readonly isTimeout?: boolean
}

/** The free space of the file system that holds meshd's or the engine's directory. */
export interface DiskObservation {
  readonly use: 'meshd' | 'engine'
  readonly path: string
  readonly freeBytes: number
  readonly totalBytes: number
  /** The number of free inodes, or null if the file system has no limit. */
  readonly freeInodes: number | null
}

/** One published port on the observing node. */
export interface PortObservation {
  /** The port and its protocol, such as `8080/tcp`. */
  readonly port: string
  /** The name of its service. Empty for an entry point of the edge. */
  readonly service: string
  /** Why it is not bound. */
  readonly bindError: string | null
  readonly bindRemedy?: Remedy | undefined
  /** The port is bound on some of its addresses, and `bindError` concerns only the others. */
  readonly isPartlyBound?: boolean
  /** No connection was tried, because it would count as a client of a service with `mesh.sleep`. */
  readonly wakesService?: boolean
  /** What `mesh.ingress.PORT.listen` or a private entry point names, and the node does not have now. */
  readonly missingAddresses?: readonly string[]
  /** The node's advertised address, if the entry point `by` takes it from the sites of `from`. */
  readonly takenAddress?: { readonly address: string; readonly by: string; readonly from: string }
  /**
   * Why the node could not connect to its own port, or null. UDP is not probed, because it has no
   * handshake.
   */
  readonly connectError: string | null
  /** The number of tasks that can receive traffic, on any node. */
  readonly tasks: number
  /** The target port that running tasks have never opened. */
  readonly closedTarget: number | null
  /**
   * Why a connection to a task on this node failed, or null. It takes the same path as the
   * ingress's connections.
   */
  readonly taskError: string | null
}

/** The probes from inside one container on an overlay network. */
export interface OverlayObservation {
  readonly network: string
  /** Why the container's network namespace could not be entered. Nothing was probed then. */
  readonly skipped: string | null
  readonly dnsError: string | null
  readonly vipError: string | null
  /** One probe for each node with containers on the network, which may include this one. */
  readonly paths: readonly { readonly node: string; readonly error: string | null }[]
}

/**
 * What a node has found out about MTUs that are too large for the network. All MTUs are in bytes.
 */
export interface MtuObservation {
  /** The paths on which packets as large as the MTU of `device` are lost, and smaller ones arrive. */
  readonly lossyPaths: readonly {
    readonly node: string
    readonly device: string
    readonly mtu: number
    readonly workingMtu: number
  }[]
  /** The paths that lose packets of any size, with the share of round trips that fail. */
  readonly packetLoss?: readonly { readonly node: string; readonly percent: number }[]
  /** The task bridge, if it has containers and a larger MTU than the device of the default route. */
  readonly bridge: {
    readonly name: string
    readonly mtu: number
    readonly device: string
    readonly deviceMtu: number
  } | null
}

/**
 * The defects that a responding container engine can have.
 *
 * - `rootless`: it is rootless, and its containers are in a network that the node cannot reach.
 * - `rules-flushed`: it manages firewall rules, but they are gone.
 * - `settings-hidden`: containers use overlay networks, but meshd does not see its process.
 */
export const engineDefects = ['rootless', 'rules-flushed', 'settings-hidden'] as const

/** An engine that responds, but does not work as meshd needs it to. */
export type EngineDefect = (typeof engineDefects)[number]

/** The program that manages a node's firewall. */
export type FirewallObservation =
  | { readonly name: 'ufw' }
  | {
      readonly name: 'firewalld'
      /** The zone of the interface that has the node's address. */
      readonly clientZone: string
      /** The zones that apply to the addresses of the other nodes. */
      readonly peerZones: readonly string[]
      /** The zone in which the overlay bridges belong, which accepts all traffic. */
      readonly bridgeZone: string
      /** The overlay bridges in other zones. `entry` is an interface name, or a prefix with `+`. */
      readonly closedBridges: readonly { readonly zone: string; readonly entry: string }[]
    }

/** How full a node's ingress is. See `LoadCounts`. */
export interface LoadObservation {
  readonly slots: number
  readonly maxSlots: number
  readonly bound: 'descriptors' | 'memory' | 'threads'
  readonly refusals: readonly {
    readonly reason: string
    readonly lastAtMs: number
    readonly lastSource: string
  }[]
}

/** What the active ingress process of a node may do. */
export interface IngressPrivileges {
  /**
   * Whether the ingress is meant to drop its privileges: the daemon is root, and `--ingress-user`
   * is not.
   */
  readonly isMeantConfined: boolean
  readonly uid: number
  readonly capabilityCount: number
  readonly hasNoNewPrivs: boolean
  /** Whether meshd's seccomp filter is installed. */
  readonly hasFilter: boolean
  readonly hasLandlock: boolean
  /** Whether its io_uring rings are restricted so that they cannot open a socket. */
  readonly hasRestrictedRings: boolean
  /** Why it is still root. */
  readonly error: string | null
  readonly remedy?: Remedy | undefined
}

/** The processes of meshd that run for long. An `old ingress` was replaced, and still has connections. */
export const processNames = ['daemon', 'ingress', 'socket relay', 'old ingress'] as const

/** One long-running process of meshd, and whether its files were replaced on disk. */
export interface ProcessObservation {
  readonly name: (typeof processNames)[number]
  /** The files that it maps although they were replaced. Null if its mappings cannot be read. */
  readonly replaced: readonly string[] | null
  /** Set for an ingress that signs with P-384 keys slowly, because it cannot load Nettle. */
  readonly lacksNettle?: boolean
}

/** Whether a restart would replace the process, because it maps a replaced file. */
export const needsRestart = ({ name, replaced }: ProcessObservation): boolean =>
  name !== 'old ingress' && replaced !== null && replaced.length > 0

/**
 * The measurements that a node can fail to take.
 *
 * - `engine-rules`: whether the engine's firewall rules exist. `engine-processes`: it is in another PID namespace.
 * - `meshd-disk`, `engine-disk`: the free space. `sysctls`: IP forwarding, and the use of conntrack.
 * - `ports`: it has more TCP ports than it probes.
 */
export type Measurement =
  | 'engine-rules'
  | 'engine-processes'
  | 'meshd-disk'
  | 'engine-disk'
  | 'sysctls'
  | 'ports'

/** The stand-alone containers of a node whose mounted Docker socket is to lead to meshd. */
export interface StandaloneObservation {
  /** Why the containers cannot get the socket relay, or null. */
  readonly error: string | null
  /** The names of the containers that run with another socket than the relay's. */
  readonly detached: readonly string[]
}

/** An anonymous volume that a running task has, because its image declares a `VOLUME` at `path`. */
export interface ImageVolumeObservation {
  /** The task's id. */
  readonly task: string
  readonly path: string
  readonly hasFiles: boolean
}

/** Most such volumes that a node reports. */
export const maxObservedImageVolumes = 1024

/** Everything that one node observes. */
export interface NodeObservation {
  /** The longest pause of the daemon during the probes or just before them. */
  readonly pausedMs: number
  /**
   * The measurements that the node could not take. Each is a `Measurement`, unless the node is
   * newer.
   */
  readonly unmeasured: readonly string[]
  /**
   * The peculiarities of the machine that affect meshd. Each is a `HostTrait`, unless the node is
   * newer.
   */
  readonly traits: readonly string[]
  readonly version: string
  /** Absent unless the node is a manager, and its engine manages a Swarm. */
  readonly swarmServices?: readonly SwarmServiceObservation[] | undefined
  /** The container engine's version and health. Null with the `process` runtime. */
  readonly engine: {
    readonly version: string
    readonly error: string | null
    readonly remedy?: Remedy | undefined
    readonly defect?: EngineDefect
  } | null
  readonly kernel: {
    /** Why the node cannot run overlay networks, with a remedy. */
    readonly overlayError: string | null
    readonly overlayRemedy?: Remedy | undefined
    readonly secretsError: string | null
    /** The node has overlay networks, but `net.ipv4.ip_forward` is 0. */
    readonly lacksForwarding: boolean
    /** The used share of the connection tracking table, from 0 to 1. */
    readonly conntrackUsage: number
  }
  readonly firewall?: FirewallObservation | undefined
  /** What its firewall does with the ports of the ingress. Null after a timeout. */
  readonly filteredPorts: readonly FilteredPort[] | null
  readonly disks: readonly DiskObservation[]
  /** The volumes of images that the node could read. */
  readonly imageVolumes: readonly ImageVolumeObservation[]
  readonly standalone?: StandaloneObservation | undefined
  /** Why its last cleanup of unused images failed. */
  readonly cleanupError?: string | undefined
  /** Why it cannot keep the logs of ended tasks. */
  readonly keptLogError?: string | undefined
  /** Why a manager could not keep its latest snapshot of the cluster. */
  readonly snapshotError?: string | undefined
  /** An `edge apply --watch` sends its heartbeats to this manager. */
  readonly hasFileWatcher?: boolean | undefined
  /** The names of its controllers whose passes keep ending with a bug. */
  readonly failing?: readonly string[] | undefined
  /** What keeps a manager from serving backups. */
  readonly backupProblems?: readonly TargetProblem[] | undefined
  /**
   * Which of rsync, restic and rclone are missing or too old. Every node reports it, whether or not
   * it needs the programs.
   */
  readonly programProblems?: ProgramProblems | undefined
  readonly raft: { readonly isLeader: boolean; readonly appliedIndex: number }
  readonly certificate: { readonly notBeforeMs: number; readonly notAfterMs: number }
  readonly peers: readonly PeerProbe[]
  /** The probes of its own cluster ports. */
  readonly ownPorts: readonly PeerProbe[]
  /** The state of each published port on this node. Null while the ingress is not running. */
  readonly ports: readonly PortObservation[] | null
  /** Connections to the published TCP ports of one other node. */
  readonly peerPorts: readonly {
    readonly node: string
    readonly port: string
    readonly error: string | null
  }[]
  readonly overlays: readonly OverlayObservation[]
  /** The privileges of the ingress process. Absent while the ingress is not running. */
  readonly ingress?: IngressPrivileges
  /** The confinement of rsync, restic and rclone. Null if there is none, and `unknown` after a timeout. */
  readonly programs:
    | Readonly<Record<'hasFilter' | 'hasLandlock' | 'hasMounts', boolean>>
    | 'unknown'
    | null
  /** A configuration file whose join token other users can read. */
  readonly exposedTokenFile?: string
  /** The long-running processes of meshd. */
  readonly processes: readonly ProcessObservation[]
  /** The state of the edge's access log file. Absent unless the node writes that file. */
  readonly accessLog?: AccessLogObservation | undefined
  /** Why the node cannot keep its failed and slow requests. */
  readonly historyError?: string | undefined
  readonly mtu?: MtuObservation
  readonly load?: LoadObservation | undefined
  readonly bouncers?: readonly BouncerCount[] | undefined
  /** The targets of routes, as `web:80`, that refuse connections on this node. */
  readonly refusingTargets: readonly string[]
  /** The edge's own 500, 502 and 504 responses of the last minute. */
  readonly gatewayErrors: readonly IngressError[]
  readonly routingFaults: readonly RoutingFault[]
}

/** The part of an observation that needs no cluster. */
export type MachineObservation = Pick<
  NodeObservation,
  'engine' | 'kernel' | 'disks' | 'traits' | 'unmeasured'
>

/** What a node's bouncers have refused for one server of CrowdSec, and whether that server answers. */
export interface BouncerCount {
  /** Its host and port. */
  readonly server: string
  /** The requests that were refused for a ban, by AppSec, and for lack of an answer. */
  readonly banned: number
  readonly blocked: number
  readonly unchecked: number
  /** When AppSec last asked for a challenge, which the edge cannot show. Absent if it never has. */
  readonly challengedAtMs?: number
  /** When the server was last asked about a request, and why it has not answered. */
  readonly askedAtMs: number
  readonly failure: string | null
  /** The ban list of the mode `stream`. With a failure, it is stale. */
  readonly list?: {
    readonly size: number
    readonly failure: string | null
    /** Whether all clients are refused. */
    readonly isClosed: boolean
  }
}

/** The state of a node's access log file. */
export interface AccessLogObservation {
  readonly path: string
  /** The last write has failed. */
  readonly isFailing: boolean
  /**
   * The number of lines that could not be written. It returns to 0 once no line has been lost for a
   * day.
   */
  readonly lostLines: number
  /** Why the last write has failed, or else why lines were lost. */
  readonly reason: string | null
}

/**
 * Most nodes that run the doctor's probes at the same time. Each connects to all other nodes, so
 * sixty nodes at once made the cluster's own handshakes time out.
 */
export const maxProbingNodes = 8

/** The result of the request for a node's observation. */
export type NodeResult =
  | {
      readonly kind: 'observed'
      readonly observation: NodeObservation
      /** How far its wall clock is ahead of the coordinator's, give or take `uncertaintyMs`. */
      readonly clock: { readonly aheadMs: number; readonly uncertaintyMs: number }
    }
  /**
   * The node gave no observation. `error` completes a sentence about the node. A slow node is
   * alive, but took too long. At the address of a foreign one, a node of another cluster answers.
   */
  | {
      readonly kind: 'silent'
      readonly error: string
      readonly isSlow?: true
      readonly isForeign?: true
    }
  /**
   * The node was not asked, because the coordinator is a worker, which may not call other nodes.
   */
  | { readonly kind: 'skipped' }
  /** The node was not asked, because the time ran out before its turn. */
  | { readonly kind: 'out-of-time' }

/** The state of a daemon that is not fully running. `stuck`: it has been starting for minutes. */
export type DaemonTransition = 'starting' | 'stuck' | 'stopping'

/** A member of the cluster, and what is known of it. */
export interface ExaminedNode {
  readonly id: string
  readonly name: string
  readonly role: 'manager' | 'worker'
  /** Whether the node gets catalog updates, as far as the managers' own probes can tell. */
  readonly isFollowing: boolean
  /** Whether Raft counts the node's vote. Absent if the examining node does not know the voters. */
  readonly isVoter?: boolean | undefined
  /** What the node gossips about its disk. */
  readonly diskFault?: DiskFault | undefined
  readonly diskPressure?: DiskPressure | undefined
  /** The hostname that the node reports, if it was refused because another node has it. */
  readonly refusedName?: string | undefined
  /** Its daemon gossips, but was starting or stopping during the probes, so its ports may have been closed. */
  readonly transition?: DaemonTransition | undefined
  readonly result: NodeResult
}

/** What the doctor has found about the routes of the edge. Each list has text for the operator. */
export interface RouteExamination {
  readonly count: number
  /** The edge's constraints, and the nodes that meet them. Absent if the edge has none. */
  readonly selection?: {
    readonly constraints: readonly string[]
    readonly nodes: readonly { readonly name: string; readonly isDown: boolean }[]
  }
  /** The routers that are not served, or that answer 503, each with its cause. */
  readonly broken: readonly string[]
  /** Routes that have lost their requests to another stack or lead past a guard, and labels in the wrong place. */
  readonly conflicts: readonly string[]
  /** Where the ranges of `--trust` include containers, or leave them out. */
  readonly trust: readonly string[]
  /** The servers outside the cluster that fail the health checks of the coordinator. */
  readonly failingServers: readonly string[]
  readonly listings: readonly ListingProblem[]
  /** The routes without a task that accepts connections, once for each of their services. */
  readonly unserved?: readonly UnservedRoute[]
  readonly atFormerPort?: readonly FormerPortRoute[]
}

/** A route whose labels name a closed `port`, and whose tasks serve at `formerPort` until they restart. */
export interface FormerPortRoute {
  readonly route: string
  readonly service: string
  readonly port: number
  readonly formerPort: number
}

/**
 * A route whose service has no task that accepts connections. `closedTarget` is the port on which
 * the running tasks do not listen, or null if no task runs.
 */
export interface UnservedRoute {
  readonly route: string
  readonly service: string
  readonly isContainer?: boolean
  readonly closedTarget: number | null
}

/** Why stand-alone containers or a node lack routes, whatever the labels are. */
export interface ListingProblem {
  readonly subject: string
  readonly problem: string
  readonly hint: string
}

/** Something that stops working at a known time. */
export interface Expiry {
  /** Identifies the expiring thing. It is unique in the cluster, and the same after a renewal. */
  readonly key: string
  /** The name of its user, receiver or other owner. */
  readonly subject: string
  /** What expires, in words such as `the certificate of user ci`. */
  readonly what: string
  readonly notAfterMs: number
  /**
   * The whole period of validity, if it is known. The warning then takes the last third of it, but
   * at least 14 days.
   */
  readonly lifetimeMs?: number
  readonly remedy: string
}

/** The kinds of a `RoutingFault`. */
export const routingFaultKinds = ['gateway-needed', 'gateway-on-link', 'misrouted'] as const

/**
 * A routing problem that one node observes on one overlay network.
 *
 * - `gateway-needed`: the gateway's address is also that of the node, a router or a name server.
 * - `gateway-on-link`: it lies in the subnet of one of the node's other interfaces.
 * - `misrouted`: the kernel does not route the network's packets to its bridge.
 */
export interface RoutingFault {
  readonly kind: (typeof routingFaultKinds)[number]
  readonly network: string
  readonly gateway: string
}

/** The input of the checks. A check that needs only the catalog or the nodes' records reads `view`. */
export interface Examination {
  readonly nowMs: number
  /** The id of the coordinator: the node that received the request. */
  readonly self: string
  readonly clusterId: string
  /** The coordinator's view after the nodes have responded. */
  readonly view: ClusterView
  readonly nodes: readonly ExaminedNode[]
  /** Whether a linearizable read succeeded. Null on a worker. */
  readonly hasQuorum: boolean | null
  /** The coordinator's applied index at the start. Every manager had time to reach it. */
  readonly appliedIndex: number
  readonly caNotAfterMs: number
  /** The type of the root CA's key, such as `ML-DSA-65`. */
  readonly caKeyType?: string | null | undefined
  /** The type of the key of the users' CA. Absent without users, and on a worker. */
  readonly userCaKeyType?: string | null | undefined
  /** The type of the ACME account's key. Absent while ACME is off, and on a worker. */
  readonly accountKeyType?: string | null | undefined
  /** When the certificates of users and the stored CAs expire. Absent on a worker. */
  readonly expiries?: readonly Expiry[] | undefined
  readonly edgeCertificates: readonly CertificateReport[]
  /** Whether each manager can run the DNS provider. Empty unless lego serves that. */
  readonly lego?: readonly LegoReport[] | undefined
  /** The state of the edge's routes. Null or absent while the edge is disabled. */
  readonly routes?: RouteExamination | null
  /** The names of all overlay networks. */
  readonly networks: readonly string[]
  /** The names of the services that are meant to have tasks now. */
  readonly activeServices: readonly string[]
  /**
   * The pushed images, and what each manager stores of them. Absent on a worker, and if no image
   * was pushed.
   */
  readonly images?:
    | { readonly images: readonly ApiImage[]; readonly managers: readonly ManagerInventory[] }
    | undefined
  /** The calls between services. Absent on a worker, and if no service is guarded. */
  readonly calls?: ClusterCalls | undefined
}

/** A node that responded. */
export interface ObservedNode extends ExaminedNode {
  readonly observation: NodeObservation
}

/** Lists the nodes that responded. */
export const observedNodes = ({ nodes }: Examination): ObservedNode[] =>
  nodes.flatMap((node) =>
    node.result.kind === 'observed' ? { ...node, observation: node.result.observation } : [],
  )

/** Names the nodes whose observation matches. */
export const nodesWhere = (
  examination: Examination,
  matches: (observation: NodeObservation, node: ObservedNode) => unknown,
): string[] => namesOf(observedNodes(examination).filter((it) => matches(it.observation, it)))

/** Names the nodes that could not take a measurement. */
export const nodesWithout = (examination: Examination, measurement: Measurement): string[] =>
  nodesWhere(examination, ({ unmeasured }) => unmeasured.includes(measurement))

/** Returns the number of nodes that responded, as `3 nodes`. */
export const countObserved = (examination: Examination): string =>
  countOf(observedNodes(examination).length, 'node')

/** Names the nodes with a task of these services that has not ended. Empty unless each service has one. */
export function nodesOfServices({ view }: Examination, names: readonly string[]): string[] {
  const { catalog } = view
  const byService = servicesOf(catalog)
    .filter(({ name }) => names.includes(name))
    .map(({ id }) =>
      tasksOfService(catalog, id).flatMap(({ hasEnded, node }) =>
        hasEnded ? [] : (nodeById(catalog, node ?? '')?.name ?? []),
      ),
    )
  return byService.some(({ length }) => length === 0) ? [] : [...new Set(byService.flat())]
}

/** Whether a defect of the engine explains why a node's containers cannot be reached. */
export const hasBrokenEngine = ({ engine }: MachineObservation): boolean =>
  engine?.defect === 'rootless' || engine?.defect === 'rules-flushed'

/** Lists the published ports and the routes for which the examining node knows no task. */
export function unservedOf(examination: Examination): (PortObservation | UnservedRoute)[] {
  const own = observedNodes(examination).find(({ id }) => id === examination.self)
  const ports = own?.observation.ports?.filter(({ tasks }) => tasks === 0) ?? []
  return [...ports, ...(examination.routes?.unserved ?? [])]
}
