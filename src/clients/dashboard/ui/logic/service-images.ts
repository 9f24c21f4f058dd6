// Which image of a service runs.
import type { ServiceSummary, TaskSummary } from '#model/cluster/watch.ts'
import { abbreviateImage } from '#model/formats/image-reference.ts'
import { isWanted } from './health.ts'

/** Names the images of a service's running tasks, which differ from its spec in an update. Without any, it names that of the spec. */
export function describeImages({ Image }: ServiceSummary, tasks: readonly TaskSummary[]): string {
  const running = tasks.filter((it) => it.State === 'running' && isWanted(it))
  const images = new Set(
    running.toSorted((a, b) => a.CreatedAtMs - b.CreatedAtMs).map((it) => it.Image),
  )
  return images.size === 0 ? abbreviateImage(Image) : [...images].join(' → ')
}
