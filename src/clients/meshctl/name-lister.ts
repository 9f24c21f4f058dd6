// Lists the names of services, nodes and other objects for shell completion.

import type { NameLister } from '#platform/completion/candidates.ts'
import { commandsByTask } from './overview.ts'
import type { CliIo } from './session/session.ts'

/** The global flags that select the daemon. */
const daemonFlags = ['--host', '--context']

/**
 * Returns a lister that runs `meshctl KIND ls` for a placeholder that starts with KIND, such as
 * `<node>` or `<service=replicas>`. A failure gives no names.
 */
export function nameLister(
  io: CliIo,
  run: (args: readonly string[], io: CliIo) => Promise<number>,
): NameLister {
  return async (placeholder, flags) => {
    const kind = placeholder.replace(/[|=].*/, '').replace(/^job$/, 'service')
    if (!Object.values(commandsByTask).flat().includes(kind)) return []
    const daemon = daemonFlags
      .filter((flag) => flags.has(flag))
      .map((flag) => `${flag}=${flags.get(flag)}`)
    const format = kind === 'node' ? '{{.Hostname}}' : '{{.Name}}'
    let output = ''
    const capture = { ...io, out: (text: string) => void (output += text), err: () => {} }
    const exitCode = await run([...daemon, kind, 'ls', '--format', format], capture)
    return exitCode === 0 ? output.split('\n').filter((name) => name !== '') : []
  }
}
