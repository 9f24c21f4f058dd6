// The folders that an image declares with `VOLUME`, and that its service does not mount. The engine gives
// each task an anonymous volume there, so the next task starts without the files.
import { selectsMount } from '../labels/label-row.ts'
import { readLabel } from '../labels/service-labels.ts'
import { namespaceLabel } from '../service.ts'

type ServiceLabels = Readonly<Record<string, string>>

/** Whether `mesh.volume.cache` says that the files at a path may be lost. */
export function isCachePath(labels: ServiceLabels, path: string): boolean {
  return selectsMount(readLabel(labels, 'mesh.volume.cache'), path)
}

/** Words how to keep the files at `path`, or how to say that they may be lost. */
export function howToKeep(service: string, labels: ServiceLabels, path: string): string {
  // A node reports the path, so the advice has it only if YAML and a shell read it as plain text.
  const target = /^[\w./@+-]+$/.test(path) ? path : 'PATH'
  const folder = /(\w[\w.-]*)\/?$/.exec(target)?.[1] ?? 'data'

  const stack = labels[namespaceLabel]
  const isInStack = stack !== undefined && service.startsWith(`${stack}_`)
  const volume = `${isInStack ? service.slice(stack.length + 1) : service}-${folder}`
  const mount = isInStack
    ? `add the line \`- ${volume}:${target}\` to the service's volumes, and \`${volume}:\` to the file's volumes`
    : `run \`meshctl service update --mount-add source=${volume},target=${target} ${service}\``
  return `${mount}; if the files may be lost, list ${target} in the label mesh.volume.cache`
}
