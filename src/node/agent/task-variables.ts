// Puts secrets into the variables of a task.
import { isUtf8 } from 'node:buffer'
import { expandContainer } from '#model/container-template.ts'
import { splitKeyValue } from '#model/formats/key-value.ts'
import { findSecret } from '#model/secrets/secret-variables.ts'
import { engineFault } from '../containers/engine-fault.ts'
import { loadData, type TaskFileSource } from './task-files.ts'

/**
 * Returns the environment of a request with the secrets that its variables read. No error quotes a secret
 * or a value, because errors become the task's status.
 *
 * @param templates - The variables of the spec. The request's environment starts with them, expanded with stand-ins.
 * @throws MeshError `engine/data-missing` if a version is not in the catalog, or else `engine/refused`.
 */
export function envWithSecrets(templates: readonly string[], source: TaskFileSource): string[] {
  const call = (target: unknown) => (typeof target === 'string' ? readSecret(target, source) : null)
  const expanded = expandContainer({ Env: templates }, source.context, { arity: 1, call })
  if (expanded.kind === 'spec') {
    return [...expanded.spec.Env, ...source.request.env.slice(templates.length)]
  }
  const [name] = splitKeyValue(templates[Number(expanded.path[1])] ?? '')
  throw engineFault('engine/refused', `cannot expand the template of the variable ${name}`)
}

/** Returns a secret as text. Like a shell that reads its file, it drops the line ends that an editor has added. */
function readSecret(target: string, { request, catalog }: TaskFileSource): string | null {
  const reference = findSecret(request.settings, target)
  if (reference === undefined) return null
  const { SecretID: id, SecretName: name } = reference
  const { data } = loadData({ kind: 'secret', id, name }, catalog)
  if (data.includes(0) || !isUtf8(data)) {
    throw engineFault(
      'engine/refused',
      `secret ${name} is not UTF-8 text, so no variable can hold it`,
    )
  }
  const end = data.findLastIndex((byte) => byte !== 0x0a && byte !== 0x0d) + 1
  return data.toString('utf8', 0, end)
}
