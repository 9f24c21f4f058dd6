// Refuses the features that a node of the previous release would mishandle.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { clientAuthOptionsOf } from '#model/cluster/edge.ts'
import { clientAuthSince, nodesOlderThan } from '#model/cluster/node-versions.ts'
import type { EdgeSettings } from '#model/edge/settings.ts'
import { limitRows } from '#model/labels/ingress-options.ts'
import type { LabelValues } from '#model/labels/label-row.ts'
import { labelRowOf } from '#model/labels/mesh-labels.ts'
import { isExtendedPattern } from '#model/labels/schedule-labels.ts'
import { readLabel } from '#model/labels/service-labels.ts'
import type { MessageFormat } from '#model/notify/receiver.ts'
import { conflict } from './api-error.ts'

interface Requirement {
  readonly version?: string
  /** Without it, every node must have the version. */
  readonly role?: 'manager'
  readonly hint?: string
}

/** @throws ApiError 409 that names `feature`, and the first node that is too old for it. */
function requireVersion(
  catalog: CatalogReader,
  feature: string,
  { version = '0.7', role, hint = 'upgrade that node' }: Requirement = {},
): void {
  const [older] = nodesOlderThan(catalog, version, role)
  if (older === undefined) return
  const what = `${feature} needs meshd ${version} on every ${role ?? 'node'}`
  throw conflict(what, `node ${older}`, hint)
}

/** The labels that accept days since 0.7, and the edge's timeouts, which share their parsers. */
const takesDaysSince07 =
  /^mesh\.(?:drain|reschedule|update\.deadline|job\.timeout|ingress\..*-timeout)$|^[a-z-]+-timeout$/

/**
 * Refuses a duration in days while a node runs 0.6. That version would use the default in its place,
 * or close the published port. Delete this guard in 0.9.
 *
 * @param settings - Valid `mesh.*` labels, or limits of the edge.
 * @throws ApiError 409
 */
export function checkDays(catalog: CatalogReader, settings: readonly [string, string][]): void {
  const found = settings.find(
    ([name, value]) => takesDaysSince07.test(name) && /[\d.]d/.test(value),
  )
  if (found === undefined) return
  const hint = 'write the duration in hours, or upgrade that node'
  requireVersion(catalog, found.join('='), { hint })
}

/** The labels that are new or accept `none` since 0.7, and the limit of the edge that `none` changes. */
const spellingsOf07 =
  /^mesh\.route\.|^(?:mesh\.(?:backup|reschedule|job\.timeout|ingress\.[^=]*)|idle-timeout)=none$/

/**
 * Refuses the spellings of 0.7 while a node runs 0.6. That version would ignore the setting, or close the
 * published port. Delete this guard in 0.9.
 *
 * @param settings - Valid `mesh.*` labels, or limits of the edge.
 * @throws ApiError 409
 */
export function checkSpellings(
  catalog: CatalogReader,
  settings: readonly [string, string][],
): void {
  const found = settings.find((setting) => spellingsOf07.test(setting.join('=')))
  if (found === undefined) return
  const [name] = found
  const { formerName, formerNone } = labelRowOf(name) ?? limitRows.get(name) ?? {}
  const former = formerName ?? (formerNone && `${name}=${formerNone}`)
  const hint = `upgrade that node, and until then ${former === undefined ? 'leave it out' : `write ${former}`}`
  requireVersion(catalog, found.join('='), { hint })
}

/**
 * Refuses a port's `outage-timeout` while a node runs 0.6. That version would close the port. Delete
 * this guard in 0.9.
 *
 * @throws ApiError 409
 */
export function checkOutageTimeout(catalog: CatalogReader, labels: LabelValues | undefined): void {
  const label = Object.keys(labels ?? {}).find((name) => /^mesh\..*\.outage-timeout$/.test(name))
  if (label !== undefined) requireVersion(catalog, label)
}

/**
 * Refuses a second certificate of a user while a manager runs 0.6. Its `user rm` would revoke only one.
 * Delete this guard in 0.9.
 *
 * @throws ApiError 409
 */
export function checkUserRenewal(catalog: CatalogReader): void {
  const hint = 'upgrade that node, or add a user with another name'
  requireVersion(catalog, 'the renewal of a user', { role: 'manager', hint })
}

/**
 * Refuses `mesh.prefer=node.labels.NAME` while a node runs 0.6. That version would send traffic to
 * every site. Delete this guard in 0.9.
 *
 * @throws ApiError 409
 */
export function checkSites(catalog: CatalogReader, labels: LabelValues | undefined): void {
  const prefer = readLabel(labels, 'mesh.prefer') ?? 'any'
  if (typeof prefer !== 'string') requireVersion(catalog, 'a node label in mesh.prefer')
}

/**
 * Refuses `CRON_TZ=` and `@every` while a node runs 0.6. As the leader, that version would never run
 * the job or the backup. Delete this guard in 0.9.
 *
 * @throws ApiError 409
 */
export function checkSchedules(catalog: CatalogReader, ...patterns: (string | undefined)[]): void {
  const found = patterns.find((pattern) => pattern !== undefined && isExtendedPattern(pattern))
  if (found === undefined) return
  const hint = 'write it as cron fields with a separate time zone, or upgrade that node'
  requireVersion(catalog, `the schedule ${found}`, { hint })
}

/**
 * Refuses a floating address while a node runs 0.6. As a manager, that version would keep the address from
 * its workers. Delete this guard in 0.9.
 *
 * @throws ApiError 409
 */
export function checkFloatingAddress(catalog: CatalogReader): void {
  requireVersion(catalog, 'a floating address')
}

/**
 * Refuses client certificates while a node runs 0.6. That version would serve some requests without
 * one. Delete this guard in 0.9.
 *
 * @throws ApiError 409
 */
export function checkClientAuth(catalog: CatalogReader, settings: EdgeSettings): void {
  const [options] = clientAuthOptionsOf(settings)
  if (options === undefined) return
  const feature = `the clientAuth of tls.options.${options.name}`
  requireVersion(catalog, feature, { version: clientAuthSince })
}

/**
 * Refuses a new type of receiver while a manager runs 0.6. As the leader, that version would send nothing.
 * Delete this guard in 0.9.
 *
 * @throws ApiError 409
 */
export function checkReceiverType(catalog: CatalogReader, format: MessageFormat): void {
  if (['json', 'slack', 'ntfy'].includes(format)) return
  requireVersion(catalog, `the type ${format}`, { role: 'manager' })
}
