import { retryOutOfSequence } from '../../api-client/client-error.ts'
import { clusterLabelsOf, type ClusterFlags } from '../flags/cluster-flags.ts'
import { usageError } from '../session/command-error.ts'
import { printWarnings, type Session } from '../session/session.ts'

/**
 * `cluster update`. Settings without a flag stay as they are.
 *
 * @throws CommandError (usage) if no flag is given.
 */
export async function updateCluster(session: Session, flags: ClusterFlags): Promise<void> {
  const { client, io } = session
  const given = Object.entries(clusterLabelsOf(flags)).flatMap(([label, value]) =>
    value === undefined ? [] : [[label, value] as const],
  )
  if (given.length === 0)
    throw usageError('nothing to change', 'add a flag; `meshctl cluster update --help` lists them')
  await retryOutOfSequence(async () => {
    const swarm = await client.swarm()
    const Labels = { ...swarm.Spec.Labels, ...Object.fromEntries(given) }
    printWarnings(session, { Warnings: await client.updateSwarm(swarm, { ...swarm.Spec, Labels }) })
  })
  io.out('Cluster updated.\n')
}
