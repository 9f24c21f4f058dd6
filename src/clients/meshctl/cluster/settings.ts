// `cluster update` and `cluster settings`.
import type { ApiSwarm } from '#model/responses/objects.ts'
import { clusterLabelsOf, type ClusterFlags } from '../flags/cluster-flags.ts'
import { truncate } from '../output/format.ts'
import { printListing, type ListingOptions } from '../output/listing.ts'
import { usageError } from '../session/command-error.ts'
import { printWarnings, type Session } from '../session/session.ts'
import { applySpecFlags, changeSpec, type SpecFlags } from '../swarm/swarm-settings.ts'

/**
 * `cluster update`: changes the cluster's settings. Settings without a flag stay
 * as they are, and an empty value resets a setting.
 *
 * @throws CommandError (usage) if no flag is given.
 */
export async function updateCluster(
  session: Session,
  flags: ClusterFlags & SpecFlags,
): Promise<void> {
  if (Object.keys(flags).length === 0) {
    throw usageError('nothing to change', 'add a flag; `meshctl cluster update --help` lists them')
  }
  const changedLabels = Object.entries(clusterLabelsOf(flags))

  const change = (spec: ApiSwarm['Spec']) => {
    const Labels = { ...spec.Labels }
    for (const [label, value] of changedLabels) {
      if (value === '') delete Labels[label]
      else if (value !== undefined) Labels[label] = value
    }
    return applySpecFlags({ ...spec, Labels }, flags)
  }
  await changeSpec(session, change, 'Cluster updated.')
}

const columns = {
  Scope: 'SCOPE',
  Name: 'SETTING',
  Value: 'VALUE',
  Source: 'SOURCE',
  Place: 'CHANGE WITH',
}

/** Most characters of a setting's value in the table. Other formats have the value in full. */
const maxValueLength = 48

/**
 * `cluster settings`: lists all settings in effect. A warning names each node whose settings are
 * not known.
 */
export async function listSettings(session: Session, flags: ListingOptions): Promise<void> {
  const { Settings, Missing } = await session.client.call('GET /mesh/settings')
  const rows = Settings.map((setting) => ({
    fields: { ...setting },
    tableOverrides: { Value: truncate(setting.Value, maxValueLength) },
  }))
  printListing(session.io, columns, rows, flags)
  const Warnings = Missing.map(
    (node) => `the settings of node ${node.Name} are not listed, because it ${node.Error}`,
  )
  printWarnings(session, { Warnings })
}
