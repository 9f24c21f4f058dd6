import { fork } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Result } from './result.ts'

/**
 * Measures Raft proposals on the leader of three managers. The processes get the Node flags of
 * `meshd`.
 */
export async function measureProposals(): Promise<Result[]> {
  const script = join(import.meta.dirname, 'proposals/leader.ts')
  const leader = fork(script, { execArgv: readNodeFlags() })
  const exited = once(leader, 'exit')
  const reported = new Promise<Result[]>((resolve, reject) => {
    leader.once('message', (message) => resolve(message as Result[]))
    void exited.then(() => reject(new Error('the leader exited without results')))
  })
  const found = await reported
  await exited
  return found
}

/** Reads the Node flags from the `exec` line of `bin/meshd`. */
function readNodeFlags(): string[] {
  const script = readFileSync(join(import.meta.dirname, '../bin/meshd'), 'utf8')
  const line = /^exec "[^"]+" (.*) "[^"]+main\.ts"/m.exec(script)
  if (line?.[1] === undefined) throw new Error('bin/meshd has no exec line of the expected form')
  return line[1].split(' ')
}
