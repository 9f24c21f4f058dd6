// The check `images`: whether the managers have the blobs of the pushed images.
import type { Examination } from '#model/diagnosis/observations.ts'
import type { Finding } from '#model/diagnosis/report.ts'
import { countOf, listOf } from '#model/formats/words.ts'
import { imageTitle, type ManagerInventory } from '#model/images/report.ts'
import type { ApiImage } from '#model/responses/images.ts'
import { gapOf, type DoctorCheck } from './check.ts'

/** A manager outside the majority of a push gets this long to copy the image. */
const copyGraceMs = 600_000

/** Reports the images that no node can pull, and the managers that lack a copy. */
export const imagesCheck: DoctorCheck = {
  name: 'images',
  needsManager: true,
  findings: checkImages,
  gaps: ({ images }) =>
    gapOf(
      'the copies of',
      images?.managers.flatMap(({ name, inventory }) => (inventory === null ? name : [])) ?? [],
      'no response',
    ),
  summary({ images }) {
    if (images === undefined) return { skipped: 'none was pushed' }
    const count = new Set(images.images.map(({ Digest }) => Digest)).size
    return `${countOf(count, 'pushed image')} on ${countOf(images.managers.length, 'manager')}`
  },
}

function checkImages({ images: examined, nowMs }: Examination): Finding[] {
  const { images = [], managers = [] } = examined ?? {}
  // The loss of an earlier version that no service needs is of no consequence.
  const needed = images.filter(({ IsTagged, Services }) => IsTagged || Services.length > 0)
  const available = needed.filter(({ Copies }) => Copies?.IsAvailable)
  const lost = needed.filter(({ Copies }) => !Copies?.IsAvailable)
  return [
    ...(lost.length === 0 ? [] : [lossOf(lost)]),
    ...managers.flatMap((manager) => checkCopies(manager, available, nowMs)),
  ]
}

function lossOf(lost: readonly ApiImage[]): Finding {
  const services = lost.flatMap(({ Services }) => Services)
  const silent = lost[0]?.Copies?.Unknown ?? []
  const holders = silent.length > 0 ? 'no manager that responds' : 'no manager'
  const effect = services.length > 0 ? `, so ${listOf(services)} cannot start on further nodes` : ''
  const restart = silent.length > 0 ? `bring back ${listOf(silent)}, or ` : ''
  return {
    severity: services.length > 0 ? 'error' : 'warning',
    what: `${holders} has all layers of ${listOf(lost.map(imageTitle))}${effect}`,
    hint: `${restart}push again with \`meshctl image push\` or \`meshctl stack deploy --build\``,
  }
}

function checkCopies(
  { name, inventory }: ManagerInventory,
  images: readonly ApiImage[],
  nowMs: number,
): Finding[] {
  const error = inventory?.error ?? null
  const lacking = images.filter(
    ({ Copies, PushedAt }) =>
      Copies?.Incomplete.includes(name) &&
      (error !== null || nowMs - Date.parse(PushedAt) > copyGraceMs),
  )
  if (lacking.length === 0) return []
  const what = `${name} has no copy of ${listOf(lacking.map(imageTitle))}: ${error ?? 'it is still copying'}`
  const hint =
    error === null
      ? 'wait for it before you remove another manager; `meshctl image ls` shows the copies'
      : 'correct the cause, and the manager tries again; `meshctl image rm` frees space'
  return [{ severity: 'warning', nodes: [name], what, hint }]
}
