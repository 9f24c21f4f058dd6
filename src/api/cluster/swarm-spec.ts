// The settings of `swarm init` and `swarm update`: Docker's swarm `Spec`.
import * as z from 'zod'
import type { JsonObject } from '#mesh/base/json.ts'
import { toJson } from '#model/catalog-object.ts'
import { defaultClusterSpec } from '#model/cluster/mesh-policy.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { volumeMoveLimitLabel, volumePlacementLabel } from '#model/cluster/cluster.ts'
import { parseByteSize } from '#model/formats/units.ts'
import { allowPrivilegedLabel } from '#model/labels/container-options.ts'
import { rebalanceLabel } from '#model/labels/traffic-labels.ts'
import { int64 } from '../server/decode.ts'
import { isZeroValue } from '../server/go-input.ts'

const hourNs = 3600 * 1e9
const options = z.record(z.string().max(256), z.string().max(4096))

const externalCaSchema = z.object({
  Protocol: z.string().regex(/^cfssl$/i, 'must be cfssl'),
  URL: z.url({ protocol: /^https?$/, error: 'must be an http or https URL' }).max(2048),
  Options: options.optional(),
  CACert: z.string().max(16_384).optional(),
})

/** Validates a submitted swarm spec. As in Swarm, unknown fields are dropped. */
export const swarmSpecSchema = z.object({
  Name: z.literal(['', 'default'], 'swarm spec must be named "default"').optional(),
  Labels: z
    .record(z.string().max(256), z.string().max(4096))
    .refine((labels) => Object.keys(labels).length <= 100, 'must be at most 100')
    .refine(
      (labels) => ['true', 'false'].includes(labels[allowPrivilegedLabel] ?? 'false'),
      `${allowPrivilegedLabel} must be true or false`,
    )
    .refine(
      (labels) => ['true', 'false'].includes(labels[rebalanceLabel] ?? 'false'),
      `${rebalanceLabel} must be true or false`,
    )
    .refine(
      (labels) => ['home', 'swarm'].includes(labels[volumePlacementLabel] ?? 'home'),
      `${volumePlacementLabel} must be home or swarm`,
    )
    .refine(
      (labels) => parseByteSize(labels[volumeMoveLimitLabel] ?? '0') !== null,
      `${volumeMoveLimitLabel} must be a size, such as 50g`,
    )
    .optional(),
  Orchestration: z.object({ TaskHistoryRetentionLimit: z.int().optional() }).optional(),
  Raft: z
    .object({
      SnapshotInterval: int64(0).optional(),
      KeepOldSnapshots: int64(0).optional(),
      LogEntriesForSlowFollowers: int64(0).optional(),
      ElectionTick: int64(0).optional(),
      HeartbeatTick: int64(0).optional(),
    })
    .optional(),
  Dispatcher: z.object({ HeartbeatPeriod: int64(0).optional() }).optional(),
  CAConfig: z
    .object({
      NodeCertExpiry: int64(0)
        .refine((ns) => ns === 0 || ns >= hourNs, 'minimum certificate expiry time is: 1h0m0s')
        .optional(),
      ExternalCAs: z.array(externalCaSchema).max(8).optional(),
      SigningCACert: z.string().optional(),
      SigningCAKey: z.string().optional(),
      ForceRotate: z.int().min(0).optional(),
    })
    .optional(),
  TaskDefaults: z
    .object({
      LogDriver: z
        .object({ Name: z.string().max(256).optional(), Options: options.optional() })
        .optional(),
    })
    .optional(),
  EncryptionConfig: z.object({ AutoLockManagers: z.boolean().optional() }).optional(),
})

/** A swarm spec as a client submitted it. */
export type SubmittedSwarmSpec = z.infer<typeof swarmSpecSchema>

/**
 * The spec fields for which zero is a real value, because they are pointers in Go. For other
 * fields, Go clients send zero to mean "not set".
 */
const zeroIsValue = new Set(['TaskHistoryRetentionLimit', 'KeepOldSnapshots', 'LogDriver'])

/** Returns one section of a stored spec, such as `Raft`. */
export const sectionOf = (spec: JsonObject, name: string): JsonObject =>
  (spec[name] as JsonObject | undefined) ?? {}

/**
 * Applies the submitted fields to a stored spec. An absent field keeps its value. Autolock and the
 * CA involve keys, so `swarm.ts` and `ca.ts` apply those.
 */
export function mergeSwarmSpec(current: JsonObject, submitted: SubmittedSwarmSpec): JsonObject {
  const { Labels, Orchestration, Raft, Dispatcher, TaskDefaults, CAConfig } = submitted
  const { NodeCertExpiry } = CAConfig ?? {}
  const sections = { Orchestration, Raft, Dispatcher, TaskDefaults, CAConfig: { NodeCertExpiry } }
  const merged = Object.entries(sections).map(([name, section = {}]) => {
    const given = Object.entries(section).filter(([field, value]) =>
      zeroIsValue.has(field) ? value !== undefined : !isZeroValue(value),
    )
    return [name, { ...sectionOf(current, name), ...Object.fromEntries(given) }] as const
  })
  return toJson({
    ...current,
    ...Object.fromEntries(merged),
    ...(Labels && { Labels }),
  }) as JsonObject
}

const reasonsForNoEffect: Readonly<Record<string, string>> = {
  Raft: 'meshd fixes its Raft timing, and takes snapshots by the size of the log (--max-raft-bytes)',
  TaskDefaults: "set a log driver on the service, or in the engine's daemon.json",
}

/** Returns a warning for each setting that differs from its default and has no effect in meshd. */
export function specWarnings(spec: JsonObject): string[] {
  return Object.entries(reasonsForNoEffect).flatMap(([name, reason]) => {
    const defaults = sectionOf(defaultClusterSpec, name)
    return Object.entries(sectionOf(spec, name))
      .filter(([field, value]) => !isZeroValue(value) && !jsonEqual(value, defaults[field]))
      .map(([field]) => `the swarm setting ${name}.${field} is stored but has no effect: ${reason}`)
  })
}
