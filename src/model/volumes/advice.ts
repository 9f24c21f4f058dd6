// What an operator is told to do with the copies of a volume. No step loses the newest one.
import { quoteShellWord } from '../formats/shell-words.ts'
import type { ClusterView } from '../observed.ts'
import { findCommonRun, isOfRun, readableBackups, sameRunMs } from './common-run.ts'
import { listCopies, timeOf, type VolumeCopy } from './copies.ts'
import { isKeptFolder } from './kept-folders.ts'
import { findServiceWithPartner } from './members.ts'
import { groupOf } from './transfer-groups.ts'
import { volumesNamed, type VolumeView } from './volume.ts'

/** The start of the command that restores this volume, and no other of its name. */
export const restoreCommand = ({ catalog }: ClusterView, { id, name }: VolumeView): string =>
  `meshctl volume restore ${volumesNamed(catalog, name).length > 1 ? id : quoteShellWord(name)}`

/** Tells the operator how a volume gets to another node. meshd does not move the user's folder. */
export function adviseMove(name: string, node = 'NODE'): string {
  if (!isKeptFolder(name)) return `meshctl volume move ${name} ${node}`
  const path = quoteShellWord(name)
  return `while its tasks are stopped, meshctl backup run ${path} and then meshctl volume restore ${path} --node ${node}`
}

/** The copies of a volume's own data that could take the place of the live one, the newest first. */
export function fallbacksOf(copies: readonly VolumeCopy[]): VolumeCopy[] {
  const live = copies.find(({ Kind }) => Kind === 'live')
  return copies.filter(({ Kind, HasData, NodeID, Unavailable, IsShrunken }) => {
    // The live copy returns together with the other folders of its node.
    if (NodeID === live?.NodeID && Unavailable !== '') return false
    return Kind === 'backup' ? !IsShrunken : HasData && Kind !== 'live' && Kind !== 'stray'
  })
}

/** Whether a copy may hold writes that were made after a time. */
export const isNewerThan = (copy: VolumeCopy, atMs: number): boolean =>
  copy.Kind === 'current' || timeOf(copy) > atMs

/**
 * Describes a copy, such as `the copy on n2 of 2026-12-26T20:16:12Z`. It gives no age, because a
 * task's message must not change with time.
 */
export function describeCopy({ Kind, Place, At, IsDump }: VolumeCopy): string {
  const what = Kind !== 'backup' ? 'copy' : IsDump ? 'dump' : 'backup'
  return `the ${what} on ${Place}${At && ` of ${At.replace(/\.\d+/, '')}`}`
}

/**
 * Tells the operator what to do about a volume whose live copy is lost. Alerts, the doctor, listings,
 * the dashboard and errors all take that advice from here.
 *
 * @param lostTargets - The names of the targets whose backups count as lost.
 */
export function adviseRestore(
  view: ClusterView,
  volume: VolumeView,
  lostTargets: readonly string[] = [],
): string {
  const service = findServiceWithPartner(view, volume)
  if (service === undefined) return adviseNewestCopy(view, volume, lostTargets)

  // A backup would bring old data into a live database, so only the member's latest data will do.
  const current = fallbacksOf(listCopies(view, volume)).find(({ Kind }) => Kind === 'current')
  const empty = `if ${service} copies its data to an empty replica, run ${restoreCommand(view, volume)} --empty`
  return current ? `${stepTo(view, volume, current, false)}; otherwise, ${empty}` : empty
}

/** Tells the operator how to restore the newest copy of a volume. */
function adviseNewestCopy(
  view: ClusterView,
  volume: VolumeView,
  lostTargets: readonly string[],
): string {
  const copies = listCopies(view, volume)
  const command = restoreCommand(view, volume)
  const all = fallbacksOf(copies)
  const [newest, ...older] = all.filter(
    ({ Kind, Place }) => Kind !== 'backup' || !lostTargets.includes(Place),
  )
  const stray = copies.find(({ Kind, HasData }) => Kind === 'stray' && HasData)
  const other = stray
    ? [`${stray.Node} has other data of that name, which ${command} --from ${stray.ID} takes`]
    : []
  if (newest === undefined) return [...other, `${command} --empty starts without data`].join('; ')
  const isPassingOver = copies.some((it) => it.IsShrunken && timeOf(it) > timeOf(newest))
  const isDefault = newest.Kind === 'backup' && newest === all[0] && !isPassingOver
  const first = stepTo(view, volume, newest, isDefault)
  const isCertain = newest.Kind === 'backup' || (newest.Proof ?? 'unproven') !== 'unproven'
  // A node can report any copy, so the way to a backup is named too.
  const backup =
    isCertain && newest.Unavailable === ''
      ? undefined
      : older.find(({ Kind, Unavailable }) => Kind === 'backup' && Unavailable === '')
  const second = backup ? [`otherwise ${stepTo(view, volume, backup, false)}`] : []
  return [first, ...second, ...other].join('; ')
}

/**
 * Returns the commands that empty this volume and the other dumped volumes of its task, so that a
 * dump can be loaded.
 */
export function adviseEmptyStart(view: ClusterView, volume: VolumeView): string {
  const { volumes, users } = groupOf(view.catalog, volume)
  const dumped = volumes.filter(
    (it) => it.id === volume.id || listCopies(view, it).some(({ IsDump }) => IsDump),
  )
  const steps = dumped.map((it) => `${restoreCommand(view, it)} --empty`)
  if (steps.length === 1) return steps.join('')
  // In between, a task would start with one volume emptied and the other not.
  const active = users.filter(({ service }) => service.body.Inactive === undefined)
  if (active.length === 0) return steps.join(', then ')
  const services = [...new Set(active.map(({ service }) => service.name))].join(' ')
  return [`meshctl service stop ${services}`, ...steps, `meshctl service start ${services}`].join(
    ', then ',
  )
}

/**
 * Words the command that restores a backup, and the choice that there is if the other volumes of
 * the task lack a backup of the same run.
 */
function stepToBackup(
  view: ClusterView,
  volume: VolumeView,
  copy: VolumeCopy,
  from: string,
): string {
  const { volumes } = groupOf(view.catalog, volume)
  const [own = [], ...partners] = volumes.map((it) => readableBackups(view, it))
  const candidates = own.filter(({ AtMs }) => AtMs <= timeOf(copy) + sameRunMs)
  const common = findCommonRun(candidates, partners)
  if (own.length === 0 || (common !== undefined && isOfRun(common, timeOf(copy)))) {
    return `${from} takes ${describeCopy(copy)}`
  }
  const alone = `${from} --only takes ${describeCopy(copy)}`
  const together = listCopies(view, volume).find(({ ID }) => ID === common?.ID)
  if (together === undefined) return alone
  const names = volumes.map(({ name }) => name).join(' and ')
  return `${restoreCommand(view, volume)} --from ${together.ID} takes ${describeCopy(together)}, the last of ${names} together, or ${alone}`
}

function stepTo(
  view: ClusterView,
  volume: VolumeView,
  copy: VolumeCopy,
  isDefault: boolean,
): string {
  const command = restoreCommand(view, volume)
  const { ID, Node, Unavailable, Proof, Epoch = 0 } = copy
  const from = isDefault ? command : `${command} --from ${ID}`
  if (Unavailable !== '') {
    return `the newest is ${describeCopy(copy)}, but ${Unavailable}: bring that back first`
  }
  if (copy.IsDump) {
    const target = isDefault ? '' : ` --target ${copy.Place}`
    return `meshctl backup dump ${volume.name}${target} prints ${describeCopy(copy)}, to be loaded after ${adviseEmptyStart(view, volume)}`
  }
  if (copy.Kind === 'backup') return stepToBackup(view, volume, copy, from)

  if (Proof === 'valid') return `${Node} has its data, which ${from} takes`
  if (Proof === 'excluded') {
    return `${Node} has its data, but the constraints exclude it: give it its labels again, or run ${from}`
  }
  if (Proof === undefined) return `${from} takes ${describeCopy(copy)}`
  const home = Epoch > volume.epoch ? 'a later home' : 'the home'
  return `${Node} reports a copy, but cannot prove that it was ${home}: run ${from} only if it was`
}

/**
 * Tells the operator what to do with a volume's data on another node than its home, while the live
 * copy is in order. A removal is suggested only once a backup is newer, and only after the data was
 * saved. It takes all copies of that node, so there must be no other.
 */
export function adviseOnStray(
  view: ClusterView,
  volume: VolumeView,
  copies: readonly VolumeCopy[],
  stray: VolumeCopy,
): string {
  const from = `${restoreCommand(view, volume)} --from ${stray.ID}`
  const steps = `if it is the right data, ${from}; with --as NAME, that saves it as a new volume`
  const backup = fallbacksOf(copies).find(({ Kind }) => Kind === 'backup')
  const mayBeNewest = stray.Kind !== 'stray' && isNewerThan(stray, backup ? timeOf(backup) : 0)
  const hasLiveData = copies.some(({ Kind, HasData }) => Kind === 'live' && HasData)
  const hasMore = copies.some((it) => it !== stray && it.NodeID === stray.NodeID)
  if (mayBeNewest || !hasLiveData || hasMore) return steps
  return `${steps}, and then meshctl volume rm ${volume.name}@${stray.ID} loses nothing`
}
