// The risks of a deploy that would give a service an empty place instead of its data.
import { readdirSync, statSync } from 'node:fs'
import { cleanPath, containsPath } from '#model/formats/posix-path.ts'
import { dataFolder } from '#model/volumes/folders.ts'
import type { VolumeReport } from '#model/volumes/report.ts'
import type { ClassifiedMount } from '#model/volumes/mounts.ts'
import type { DeployedService, StackPlan } from '../../compose/stack/plan.ts'
import { describeSwap, findPartedMounts } from '../../compose/stack/swapped-data.ts'
import type { NamedRisk } from '../access/risk-texts.ts'
import type { Session } from '../session/session.ts'
import { identifyCaller } from './project-mounts.ts'

/** Returns a risk for each volume or kept folder that a service loses, unless its successor has data. */
export async function findSwapRisks(
  session: Session,
  stack: string,
  plan: StackPlan,
  deployed: readonly DeployedService[],
  options: { readonly prunes: boolean },
): Promise<NamedRisk[]> {
  const parted = findPartedMounts(plan, deployed, options)
  if (parted.length === 0) return []

  const [volumes, { node }] = await Promise.all([
    session.client.call('GET /mesh/volumes'),
    identifyCaller(session, { directory: process.cwd() }),
  ])
  return parted
    .filter(({ former, next }) => {
      const reports = reportsOf(volumes, former).filter(mayHaveData)
      const seesHome = node !== null && reports.every(({ HomeID }) => HomeID === node)
      return reports.length > 0 && !(next && hasData(volumes, next, seesHome))
    })
    .map((it) => ({ id: `data:${it.former.source}:${stack}`, ...describeSwap(it) }))
}

/** Selects the reports of a mount's volume, or of the kept folder in which it lies. */
const reportsOf = (volumes: readonly VolumeReport[], { source }: ClassifiedMount): VolumeReport[] =>
  volumes.filter(({ Name }) =>
    Name.startsWith('/') ? containsPath(Name, source) : Name === source,
  )

/** A home reports new data only after some seconds, so a volume with a home never counts as empty. */
const mayHaveData = ({ Home, Copies }: VolumeReport): boolean =>
  Home !== '' || Copies.some(({ HasData }) => HasData)

/** @param seesHome - This machine is the node of the former data, so its folders count, as after a `mv`. */
function hasData(
  volumes: readonly VolumeReport[],
  mount: ClassifiedMount,
  seesHome: boolean,
): boolean {
  const folder = mount.isBind ? mount.source : mount.device
  if (seesHome && folder?.startsWith('/')) return hasFiles(folder)
  return volumes.some(
    ({ Name, Copies }) =>
      Name === cleanPath(mount.source) &&
      Copies.some(({ Folder, HasData }) => Folder === dataFolder && HasData),
  )
}

function hasFiles(path: string): boolean {
  try {
    const stats = statSync(path)
    if (!stats.isDirectory()) return stats.size > 0
    return readdirSync(path).some((name) => !name.startsWith('.git') && name !== 'lost+found')
  } catch {
    return false
  }
}
