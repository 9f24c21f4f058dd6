// Validates the records that other nodes gossip. An invalid record is treated as absent:
// its writer may be newer than this node, or faulty, and neither may stop this node.

import * as z from 'zod'
import type { Json } from '#mesh/base/json.ts'
import { printable } from '#mesh/base/mesh-error.ts'
import type { RecordKind } from '#mesh/discovery/types.ts'
import { rotationMarkSchema } from '#mesh/wire/renewal-message.ts'
import { aliasObstacles, maxAliases, type AliasRecord } from '#model/edge/aliases/alias.ts'
import { maxCopiedVolumes } from '#model/volumes/restore-point.ts'
import { isolatingOptions } from '#model/engine-guards.ts'
import { imageVolumePattern, maxImageVolumes } from '#model/container-status.ts'
import {
  taskStates,
  type HostModePort,
  type NodeDescription,
  type TlsDigests,
} from '#model/docker.ts'
import {
  maxAccessItems,
  maxContainerAliases,
  containerObstacles,
  type EdgeContainerRecord,
} from '#model/edge/container-record.ts'
import {
  maxFailingBackends,
  claimObstacles,
  claimStates,
  maxGenericResources,
  maxOomServices,
  maxPlugins,
  maxReportedDetours,
  maxClosedPorts,
  maxReportedMacs,
  startConditions,
  transferStages,
  type AddressRecord,
  type ContainerRecord,
  type NodeRecord,
  maxChangedFiles,
  type RestorePointRecord,
  type TaskRecord,
  type TransferRecord,
  type VolumeRecord,
  taskErrorCodes,
  userKinds,
  type Overload,
} from '#model/observed.ts'
import { parsePortList } from '#model/formats/port-list.ts'
import { maxListedFolders, setAsideAtMs } from '#model/volumes/folders.ts'
import { remedySchema } from './remedy-schema.ts'
import { runRecordSchema } from './backup-record.ts'
import { markerKeyPattern } from './marker-proof.ts'
import { addressHolder } from './address-holder-schema.ts'

const maxTextLength = 1024
const maxLabels = 256
const maxPorts = 1024
const maxPeers = 1024
const maxSubnets = 256
const maxNames = 256
const maxListeners = 16
const maxTrustRoots = 4

const text = z.string().max(maxTextLength)
/**
 * Validates a text that operators read, and makes it printable. A line break in it could pass for a
 * line of meshd's own.
 */
const line = text.overwrite(printable)
const idText = z.string().regex(/^[0-9a-z]{1,64}$/)
const count = z.int().nonnegative()
const portList = z.string().refine((list) => parsePortList(list) !== null)
const targetAddress = z
  .string()
  .regex(/^(?:\[[0-9a-fA-F:.]{2,45}\]|[0-9A-Za-z.-]{1,253})(?::[1-9]\d{0,4})?$/)
const hostPort = z.string().regex(/^(?:\[[0-9a-fA-F:.]{2,45}\]|[0-9A-Za-z.-]{1,253}):[1-9]\d{0,4}$/)

const boundedRecord = <K extends z.ZodString, V extends z.ZodType>(
  key: K,
  value: V,
  max: number,
): z.ZodRecord<K, V> =>
  z
    .record(key, value)
    .refine((entries) => Object.keys(entries).length <= max, `at most ${max} entries`)

const portNumber = z.int().min(0).max(65_535)
const publishedPort: z.ZodType<HostModePort> = z.object({
  protocol: z.enum(['tcp', 'udp', 'sctp']),
  targetPort: portNumber,
  publishedPort: portNumber,
})

/** A port, with or without an address. It has no letters, because it becomes part of an alert. */
const listener = z.string().regex(/^[\d.:[\]]{1,32}$/)

const noResponse = z.literal('no-response')
/** Each status adds a baseline to the task in the catalog, so the range also bounds those writes. */
const failedProbe = z.object({
  port: portNumber,
  status: z.union([z.literal(404), z.int().min(500).max(599), noResponse]),
  isOverdue: z.literal(true).exactOptional(),
  isDueForUndo: z.literal(true).exactOptional(),
})
const baseline = z.object({
  id: text,
  status: z.union([z.int().min(100).max(599), noResponse]).exactOptional(),
})

const taskRecord: z.ZodType<TaskRecord> = z.object({
  service: text,
  generation: count,
  state: z.enum(taskStates),
  at: z.iso.datetime({ offset: true }),
  message: line,
  err: line,
  // An unknown code or a strange listener must not take a task out of the routes.
  errCode: z.enum(taskErrorCodes).optional().catch(undefined),
  listeners: z.array(listener).max(maxListeners).optional().catch(undefined),
  failedProbe: failedProbe.optional().catch(undefined),
  baseline: baseline.optional().catch(undefined),
  isPaused: z.boolean().exactOptional(),
  containerId: text,
  exitCode: z.int().nullable(),
  pid: count,
  serving: z.boolean(),
  draining: z.boolean(),
  awaits: z.enum(startConditions).exactOptional(),
  targets: z
    .record(z.string().min(1), targetAddress)
    .refine((targets) => parsePortList(Object.keys(targets).join(',')) !== null),
  subnets: z.array(z.cidrv4()).max(maxSubnets).exactOptional(),
  closedPorts: portList.exactOptional(),
  forwardedPorts: portList.exactOptional(),
  listeningPorts: portList.exactOptional(),
  hostPorts: z.array(publishedPort).max(maxPorts).exactOptional(),
  imageVolumes: z.array(z.string().regex(imageVolumePattern)).max(maxImageVolumes).exactOptional(),
})

const containerRecord: z.ZodType<ContainerRecord> = z.object({
  name: text,
  hostname: text,
  attachments: z
    .array(z.object({ networkId: text, address: z.ipv4(), aliases: z.array(text).max(maxNames) }))
    .max(maxSubnets),
  dnsServers: z.array(text).max(maxNames).exactOptional(),
  hasOtherNetworks: z.boolean().exactOptional(),
  resolverPid: z.int().positive().exactOptional(),
  hasRouteLabels: z.boolean().exactOptional(),
})

const containerName = z.string().regex(/^[\w.-]{1,255}$/)

const publishedContainerPort = z.object({
  protocol: z.enum(['tcp', 'udp']),
  targetPort: portNumber,
  publishedPort: portNumber,
  address: z.string().max(64),
})

const containerAccess = z.object({
  published: z.array(publishedContainerPort).max(maxAccessItems),
  networks: z.array(z.string()).max(maxAccessItems),
  openWays: z.array(z.string()).max(maxAccessItems),
})

const edgeContainerRecord: z.ZodType<EdgeContainerRecord> = z.object({
  name: containerName,
  compose: z.object({ project: containerName, service: containerName }).exactOptional(),
  createdAt: z.int(),
  isReady: z.boolean(),
  address: z.ipv4().exactOptional(),
  isUnhealthy: z.boolean().exactOptional(),
  isOneOff: z.boolean().exactOptional(),
  aliases: z.array(containerName).max(maxContainerAliases).exactOptional(),
  holder: addressHolder.exactOptional(),
  ports: z
    .array(z.object({ protocol: z.enum(['tcp', 'udp']), targetPort: portNumber.min(1) }))
    .max(2),
  labels: z.record(z.string(), z.string()).exactOptional(),
  access: containerAccess,
  obstacle: z.enum(containerObstacles).exactOptional(),
  reach: z.literal('outside').exactOptional(),
  isOnHostNetwork: z.boolean().exactOptional(),
})

/** Decodes the value of an `edge/container/<id>` record. Returns null if it is invalid. */
export const decodeEdgeContainerRecord = (json: Json): EdgeContainerRecord | null =>
  edgeContainerRecord.safeParse(json).data ?? null

const transferRecord: z.ZodType<TransferRecord> = z.object({
  stage: z.enum(transferStages),
  copiedBytes: count,
  totalBytes: count,
  error: line,
  remedy: remedySchema,
  isSourceFault: z.boolean().exactOptional(),
  isInterrupted: z.boolean().exactOptional(),
})

/** Decodes the value of a `transfer/<id>` record. Returns null if it is invalid. */
export const decodeTransferRecord = (json: Json): TransferRecord | null =>
  transferRecord.safeParse(json).data ?? null

const restorePointRecord: z.ZodType<RestorePointRecord> = z.object({
  step: count,
  error: line.exactOptional(),
  refused: boundedRecord(idText, line, maxCopiedVolumes).exactOptional(),
  withoutRoom: z.array(idText).max(maxCopiedVolumes).exactOptional(),
  begunStep: count.exactOptional(),
  bytes: count.exactOptional(),
  digest: idText.or(z.literal('')).exactOptional(),
  listing: idText.exactOptional(),
  changed: z.array(line).max(maxChangedFiles).exactOptional(),
})

/** Decodes the value of a `restore-point/<id>` record. Returns null if it is invalid. */
export const decodeRestorePointRecord = (json: Json): RestorePointRecord | null =>
  restorePointRecord.safeParse(json).data ?? null

const macAddress = z.string().regex(/^[0-9a-f]{2}(?::[0-9a-f]{2}){5}$/)

const addressRecord: z.ZodType<AddressRecord> = z.object({
  state: z.enum(claimStates),
  sinceMs: count.max(10 ** 13),
  problem: z.enum(claimObstacles).exactOptional(),
  errno: z
    .string()
    .regex(/^E[A-Z0-9]{1,20}$/)
    .exactOptional(),
  macs: z.array(macAddress).max(maxReportedMacs),
  linkAddress: z.union([z.ipv4(), z.ipv6()]).exactOptional(),
  responder: macAddress.exactOptional(),
  isHolderSilent: z.literal(true).exactOptional(),
  isCutOff: z.literal(true).exactOptional(),
  closedPorts: z
    .array(z.string().regex(/^\d{1,5}(?:\/udp)?$/))
    .max(maxClosedPorts)
    .exactOptional(),
  isIngressSilent: z.literal(true).exactOptional(),
})

/** Decodes the value of an `address/<IP address>` record. Returns null if it is invalid. */
export const decodeAddressRecord = (json: Json): AddressRecord | null =>
  addressRecord.safeParse(json).data ?? null

const setAsideFolder = text.refine((name) => setAsideAtMs(name) !== null)
const maxWrittenAtMs = 10 ** 13

const volumeRecord: z.ZodType<VolumeRecord> = z.object({
  exists: z.boolean(),
  hasData: z.boolean(),
  sizeBytes: count.exactOptional(),
  marker: z.object({ id: text, epoch: count }).exactOptional(),
  proof: z.object({ key: z.string().regex(markerKeyPattern), signature: text }).exactOptional(),
  isOtherFolder: z.literal(true).exactOptional(),
  isUnconfirmed: z.literal(true).exactOptional(),
  isShared: z.literal(true).exactOptional(),
  device: text.exactOptional(),
  realPath: text.startsWith('/').exactOptional(),
  pathKind: z.enum(['file', 'missing']).exactOptional(),
  optionsKey: z.uint32().exactOptional(),
  isOpaque: z.literal(true).exactOptional(),
  folders: z.array(setAsideFolder).max(maxListedFolders).exactOptional(),
  writtenAtMs: z.record(text, z.int().min(0).max(maxWrittenAtMs)).exactOptional(),
  surveys: z.array(text).max(maxNames).exactOptional(),
})

const tlsDigests: z.ZodType<TlsDigests> = z.object({
  TrustRoots: z.array(idText).max(maxTrustRoots),
  CertIssuer: text,
})

const genericResource = z.object({
  DiscreteResourceSpec: z.object({ Kind: text, Value: count.default(0) }).exactOptional(),
  NamedResourceSpec: z.object({ Kind: text, Value: text.default('') }).exactOptional(),
})

const nodeDescription: z.ZodType<NodeDescription> = z.object({
  Hostname: text,
  Platform: z.object({ Architecture: text, OS: text }),
  Resources: z.object({
    NanoCPUs: count,
    MemoryBytes: count,
    GenericResources: z.array(genericResource).max(maxGenericResources).exactOptional(),
  }),
  Engine: z.object({
    EngineVersion: text,
    Labels: boundedRecord(text, text, maxLabels).exactOptional(),
    Plugins: z
      .array(z.object({ Type: text, Name: text }))
      .max(maxPlugins)
      .exactOptional(),
  }),
  TLSDigests: tlsDigests.exactOptional(),
  Runtime: z.enum(['docker', 'process']),
  ApiAddress: hostPort.exactOptional(),
  MeshVersion: text.exactOptional(),
})

/**
 * Validates a Unix time in milliseconds, up to the year 9999, which is the last that a certificate
 * can name.
 */
const timeMs = count.max(253_402_300_799_000)

const aliasRecord: z.ZodType<AliasRecord> = z.object({
  network: containerName,
  isOverlay: z.literal(true).exactOptional(),
  addresses: z.array(z.union([z.ipv4(), z.ipv6()])).max(2),
  obstacle: z.enum(aliasObstacles).exactOptional(),
  detail: line.exactOptional(),
})

/** Validates the kind of a user of CPU and memory. */
export const userKindSchema = z.enum(userKinds)
/** Validates the name of such a user. It is one word, because it becomes part of an alert. */
export const userNameSchema = z
  .string()
  .regex(/^[\w.-]{0,128}$/)
  .catch('NAME')

const amount = z.number().nonnegative()

const overloadUser = z.object({
  kind: userKindSchema,
  name: userNameSchema,
  slot: count.exactOptional(),
  amount,
  hasLimit: z.boolean().exactOptional(),
})

const overload: z.ZodType<Overload> = z.object({
  kind: z.enum(['memory', 'stall']),
  fromMs: timeMs,
  toMs: timeMs,
  stalledMs: count,
  capacity: amount,
  users: z.array(overloadUser).max(3),
  count,
})

const oomKills = z.object({
  service: text,
  limitBytes: z.number().nonnegative(),
  count,
  lastAtMs: timeMs,
})

const nodeRecord: z.ZodType<NodeRecord> = z.object({
  description: nodeDescription,
  engineReady: z.boolean(),
  phase: z.enum(['starting', 'stopping']).exactOptional(),
  message: line,
  engineRemedy: remedySchema,
  secretsError: line,
  isCheckingSecrets: z.boolean().exactOptional(),
  edgeAliases: z.array(aliasRecord).max(maxAliases).exactOptional(),
  diskFault: z.object({ kind: z.enum(['full', 'hanging', 'failing']), path: line }).exactOptional(),
  diskPressure: z
    .object({
      level: z.enum(['high', 'critical']),
      resource: z.enum(['space', 'inodes']),
      path: line,
    })
    .exactOptional(),
  certificate: z.object({ notBeforeMs: timeMs, notAfterMs: timeMs }).exactOptional(),
  engineGuards: z
    .object({
      portBinding: z
        .object({
          address: z.union([z.ipv4(), z.ipv6()]),
          setting: z.enum(['ip', 'default-network-opts']),
        })
        .exactOptional(),
      networkOptions: z.array(z.enum(isolatingOptions)).max(isolatingOptions.length),
    })
    .exactOptional(),
  hostFaults: z.array(text).max(16).exactOptional(),
  failingBackends: z.array(text).max(maxFailingBackends).exactOptional(),
  unansweredBackends: z.array(text).max(maxFailingBackends).exactOptional(),
  failedUntil: z
    .array(z.object({ id: text, atMs: timeMs }))
    .max(maxFailingBackends)
    .exactOptional(),
  // A strange report of the past must not make the node's whole status invalid.
  overloads: z.array(overload).max(2).optional().catch(undefined),
  oomKills: z.array(oomKills).max(maxOomServices).optional().catch(undefined),
  networkError: line.exactOptional(),
  networkRemedy: remedySchema,
  guardError: line.exactOptional(),
  guardRemedy: remedySchema,
  usableNetworks: z.array(text).max(maxSubnets).exactOptional(),
  localSubnets: z.array(z.cidrv4()).max(maxSubnets).exactOptional(),
  reservedSubnets: z.array(z.cidrv4()).max(maxSubnets).exactOptional(),
  bridgeSubnets: z.array(z.cidrv4()).max(maxSubnets).exactOptional(),
  keepsClientAddresses: z.boolean().exactOptional(),
  ingressReady: z.boolean(),
  ingressEngine: text.exactOptional(),
  isHandingOver: z.boolean().exactOptional(),
  publishAddr: text.exactOptional(),
  secondaryHost: z.union([z.ipv4(), z.ipv6()]).nullable().exactOptional(),
  portConflicts: boundedRecord(line, line, maxPorts),
  portRemedies: boundedRecord(line, remedySchema, maxPorts).exactOptional(),
  unreachablePeers: z.array(text).max(maxPeers).exactOptional(),
  detours: boundedRecord(idText, idText, maxReportedDetours).exactOptional(),
})

/**
 * Decodes the value of a `task/<id>` record. Returns null if it is invalid; unknown fields are
 * dropped.
 */
export const decodeTaskRecord = (json: Json): TaskRecord | null =>
  taskRecord.safeParse(json).data ?? null

/**
 * Decodes the value of a `node/status` record. Returns null if it is invalid; unknown fields are
 * dropped.
 */
export const decodeNodeRecord = (json: Json): NodeRecord | null =>
  nodeRecord.safeParse(json).data ?? null

/**
 * Decodes the value of a `container/<id>` record. Returns null if it is invalid; unknown fields are
 * dropped.
 */
export const decodeContainerRecord = (json: Json): ContainerRecord | null =>
  containerRecord.safeParse(json).data ?? null

/** Decodes the value of a `volume/<name>` record. Returns null if it is invalid. */
export const decodeVolumeRecord = (json: Json): VolumeRecord | null =>
  volumeRecord.safeParse(json).data ?? null

/** The key of the record that lists the tokens of the ACME challenges that a node serves. */
export const challengesRecordKey = 'edge/challenges'

/**
 * The most tasks that a node confirms, so that the record stays within the 16 KiB of a
 * value. Further tasks wait for their timeout.
 */
export const maxConfirmedTasks = 1000

/** The schema of a `network/…` record: the short ids of the tasks that a node has confirmed. */
export const confirmedTasksRecord = z.array(z.string()).max(maxConfirmedTasks)

/** What the readers of each kind of record accept. */
const recordSchemas: Readonly<Record<RecordKind, z.ZodType>> = {
  'address/': addressRecord,
  'backup/': runRecordSchema,
  'container/': containerRecord,
  'edge/challenges': z.array(z.unknown()),
  'edge/container/': edgeContainerRecord,
  'edge/listed': z.number(),
  'network/admitted': confirmedTasksRecord,
  'network/drained': confirmedTasksRecord,
  'node/authority': rotationMarkSchema,
  'node/incarnation': z.number(),
  'node/restoring': z.unknown(),
  'node/status': nodeRecord,
  'restore-point/': restorePointRecord,
  'task/': taskRecord,
  'transfer/': transferRecord,
  'volume/': volumeRecord,
}
const recordKinds = Object.keys(recordSchemas) as RecordKind[]

/**
 * Returns why a record's readers treat it as absent, or null if it is valid. A record of a kind that
 * only a newer version knows has no reader here, and counts as valid.
 */
export function findRecordFault(
  key: string,
  value: Json,
): { readonly kind: RecordKind; readonly reason: string } | null {
  const kind = recordKinds.find((it) => (it.endsWith('/') ? key.startsWith(it) : key === it))
  if (kind === undefined || value === null) return null

  const [issue] = recordSchemas[kind].safeParse(value).error?.issues ?? []
  if (issue === undefined) return null
  const reason = `${issue.path.join('.') || 'value'}: ${issue.message}`
  return { kind, reason: printable(reason).slice(0, maxTextLength) }
}
