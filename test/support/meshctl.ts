// Shorthands for commands that must succeed.
import assert from 'node:assert/strict'
import type { Daemon, ProgramOutput } from './daemon.ts'
import type { MeshctlResult } from './fakes/fake-io.ts'

type CommandResult = ProgramOutput | MeshctlResult
type DaemonOrMachine = Daemon | { readonly daemon: Daemon }

const daemonOf = (node: DaemonOrMachine): Daemon => ('daemon' in node ? node.daemon : node)

/** Asserts that a command exits with 0. */
export async function succeeded<Result extends CommandResult>(
  running: Promise<Result>,
  command = 'the command',
): Promise<Result> {
  const result = await running
  const stderr = 'err' in result ? result.err : result.stderr
  assert.equal(result.code, 0, `${command} exited with ${result.code}: ${stderr}`)
  return result
}

/** Returns the standard output of a command that must succeed. */
export async function outputOf(running: Promise<CommandResult>, command?: string): Promise<string> {
  const result = await succeeded(running, command)
  return 'out' in result ? result.out : result.stdout
}

/** Runs a meshctl command that must succeed on a daemon or a machine, and returns its trimmed output. */
export async function ok(node: DaemonOrMachine, ...args: string[]): Promise<string> {
  return (await meshctlOutput(daemonOf(node), args)).trim()
}

/** Like `ok`, as a list of the lines that are not empty. */
export async function lines(daemon: Daemon, ...args: string[]): Promise<string[]> {
  return (await meshctlOutput(daemon, args)).split('\n').filter((line) => line !== '')
}

const meshctlOutput = (daemon: Daemon, args: readonly string[]): Promise<string> =>
  outputOf(daemon.meshctl(...args), `meshctl ${args.join(' ')}`)

/** Returns a function that runs the docker CLI against meshd's socket and asserts success. */
export const dockerOn =
  (node: DaemonOrMachine) =>
  (...args: string[]): Promise<string> =>
    outputOf(daemonOf(node).docker(...args), `docker ${args.join(' ')}`)

/** Counts the tasks of a service that are running and meant to run. */
export async function runningTasks(daemon: Daemon, service: string): Promise<number> {
  const filter = ['--filter', 'desired-state=running', '--format', '{{.CurrentState}}']
  const states = await lines(daemon, 'service', 'ps', service, ...filter)
  return states.filter((state) => state.startsWith('Running')).length
}

/** Returns the flags that accept the risks for which an import has stopped. */
export const acceptFlagsIn = (errors: string): string[] =>
  [...errors.matchAll(/\(risk (.+)\)$/gm)].map(([, id]) => `--accept=${id}`)
