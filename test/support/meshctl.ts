// Shorthands for running meshctl against a real daemon.
import type { Daemon } from './daemon.ts'

/** Runs a meshctl command that must succeed, and returns its trimmed output. */
export async function ok(daemon: Daemon, ...args: string[]): Promise<string> {
  return (await output(daemon, args)).trim()
}

/** Like `ok`, as a list of the lines that are not empty. */
export async function lines(daemon: Daemon, ...args: string[]): Promise<string[]> {
  return (await output(daemon, args)).split('\n').filter((line) => line !== '')
}

async function output(daemon: Daemon, args: readonly string[]): Promise<string> {
  const { code, stdout, stderr } = await daemon.meshctl(...args)
  if (code !== 0) throw new Error(`meshctl ${args.join(' ')}: ${stderr}`)
  return stdout
}

/** Counts the tasks of a service that are running and meant to run. */
export async function runningTasks(daemon: Daemon, service: string): Promise<number> {
  const filter = ['--filter', 'desired-state=running', '--format', '{{.CurrentState}}']
  const states = await lines(daemon, 'service', 'ps', service, ...filter)
  return states.filter((state) => state.startsWith('Running')).length
}
