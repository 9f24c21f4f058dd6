// Names and values that Compose takes and the Swarm API refuses, rewritten so that the API takes them.
import { quotedBraces, validateTemplate } from '#model/container-template.ts'
import { meansSecret, readsSecret } from '#model/secrets/secret-variables.ts'
import type { ComposeProject } from '../project.ts'
import type { ComposeService } from '../schema/compose-file.ts'
import { positionOf } from '../schema/shape.ts'
import type { Diagnostics, SourcePosition } from '../syntax/diagnostics.ts'

/** The name of a service or network in the cluster: it has no dot, and ends in a letter or digit. */
export const clusterName = (name: string): string =>
  name.replaceAll('.', '-').replace(/(?<=[a-zA-Z0-9])[-_]+$/, '')

/** The name in the cluster of the service with this key. The key stays its alias in DNS. */
export const serviceName = (project: ComposeProject, key: string): string =>
  clusterName(`${project.name}_${key}`)

/** Warns of each name that `clusterName` changes, and reports two names that it makes equal. */
export function checkNames(
  kind: 'service' | 'network',
  entries: readonly { readonly name: string; readonly at: SourcePosition }[],
  diagnostics: Diagnostics,
): void {
  const written = new Map<string, string>()
  for (const { name, at } of entries) {
    const used = clusterName(name)
    const first = written.getOrInsert(used, name)
    if (first !== name) {
      diagnostics.error(at, `${first} and ${name} would both be named ${used}; rename one`)
    } else if (used !== name) {
      diagnostics.warn(at, `named ${used}, because ${name} is not a valid name of a ${kind}`)
    }
  }
}

/** Matches a field of the task, or an action that begins with `secret`. */
const taskField = /\.(?:Service|Node|Task)\b|\{\{[-\s]*secret\b/
/** Swarm's ways to pass braces on, such as `{{"{{"}}`. */
const bracesInString = /\{\{[-\s]*["`][^"`{}]*[{}]/

/**
 * Returns the service's variables as templates. A value with braces that are meant for the program
 * in the container is quoted, so that it arrives as written, as it does with Compose. A malformed
 * template that names a field of the task or a secret is a mistake, and is an error.
 */
export function environmentTemplates(
  service: ComposeService,
  project: ComposeProject,
  diagnostics: Diagnostics,
): string[] {
  return Object.entries(service.environment ?? {}).map(([name, value]) => {
    if (value === null) return name
    if (readsSecret(value)) return `${name}=${value}`
    const isValid = validateTemplate(value) === null
    const isForSwarm = project.isSwarmCompatible || taskField.test(value) || meansSecret(value)
    if (!value.includes('{{') || (isValid && (isForSwarm || bracesInString.test(value)))) {
      return `${name}=${value}`
    }

    const own = positionOf(service.environment ?? service, name)
    const at = own.line > 0 ? own : positionOf(service)
    const problem = `the value of ${name} is not a valid template`
    if (isValid) {
      diagnostics.warnOfDifference(
        at,
        `the value of ${name} stays as written, while docker stack expands it as a template`,
      )
    } else if (isForSwarm) diagnostics.error(at, `${problem}; write ${quotedBraces} for two braces`)
    else diagnostics.warn(at, `${problem}, so the container gets it as written`)
    return `${name}=${value.replaceAll('{{', quotedBraces)}`
  })
}
