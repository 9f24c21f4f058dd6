// Entry point of `meshd`: runs a subcommand and sets the exit code.

import { setFlagsFromString } from 'node:v8'
import { CommanderError } from 'commander'
import { isFault, MeshError } from '#mesh/base/mesh-error.ts'
import { FsDisk } from '#mesh/storage/fs-disk.ts'
import { diagnoseSwarmConflict } from './config/choose-runtime.ts'
import { createDaemonProgram } from './config/command-line.ts'
import { addConfigFile, readConfigFile } from './config/config-file.ts'
import { parseConfig, parseDataDir } from './config/config.ts'
import { loadSettings } from './config/saved-settings.ts'
import type { DevFlags } from './dev/dev-node.ts'
import { exportSnapshot } from './export-snapshot.ts'
import { explainFault } from './lifecycle/explain-fault.ts'
import { trimMallocRegularly } from '#platform/kernel/malloc.ts'
import { getSyscalls } from '#platform/kernel/syscalls.ts'
import { releaseMemoryWhenIdle } from '#platform/runtime/idle-memory.ts'
import { isJournalStream } from '#platform/runtime/log/logger.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { runDaemon } from './run-daemon.ts'

/** After the daemon has stopped, pending output gets this long before the process is ended. */
const exitDelayMs = 500

const program = createDaemonProgram({
  up: runUp,
  snapshot: runSnapshot,
  dev: runDev,
})

process.stdout.on('error', ({ code }: NodeJS.ErrnoException) => {
  // A reader such as `head` may close the pipe early, which is not a failure.
  if (code !== 'EPIPE' && code !== 'ECONNRESET') process.exitCode = 1
})

// Every user of the machine can read a process's command line, so hide the join token.
process.title = process.argv.join(' ').replace(/SWMTKN-[^@\s]*/g, 'SWMTKN-…')

try {
  await program.parseAsync()
} catch (error) {
  process.exitCode = reportError(error)
}

async function runUp(flags: Record<string, unknown>): Promise<void> {
  requireSupportedSystem()
  const prefersTextLog = process.stderr.isTTY || isJournalStream()
  const sources = await addConfigFile({ flags, env: process.env, prefersTextLog })
  const dataDir = parseDataDir(sources)

  const saved = await loadSettings(new FsDisk(dataDir))
  const config = parseConfig({ ...sources, saved: saved?.flags ?? {} })
  // A quiet V8 leaves about 9 MB of room, against which the buffers of a stream count too. It would
  // then mark the whole heap for every 6 MB of a backup, a move or an `exec`.
  setFlagsFromString('--heap-growing-percent=100')
  // No request of a published port waits for the daemon, so it collects sooner than the ingress.
  const stopReleasing = releaseMemoryWhenIdle(systemClock, { quietPeriods: 3 })
  const stopTrimming = trimMallocRegularly(systemClock)
  try {
    await runDaemon(config, sources)
  } catch (error) {
    throw await diagnoseSwarmConflict(error, config.dockerSocket)
  } finally {
    stopReleasing()
    stopTrimming()
    // A leftover timer or socket must not keep a stopped daemon alive.
    setTimeout(() => process.exit(), exitDelayMs).unref()
  }
}

async function runDev(flags: DevFlags): Promise<void> {
  requireSupportedSystem()
  await (await import('./dev/run-dev.ts')).runDev(flags)
}

/** @throws MeshError `daemon/unsupported-system` if the ingress cannot call the kernel here. */
function requireSupportedSystem(): void {
  const isLinux = process.platform === 'linux'
  if (isLinux && getSyscalls() !== null) return

  const reason = isLinux
    ? 'the ingress needs node:ffi, which this Node lacks or has turned off'
    : `the ingress needs Linux, and this is ${process.platform}`
  throw new MeshError({ code: 'daemon/unsupported-system', reason })
}

async function runSnapshot(
  file: string,
  { unlockKeyFile, ...flags }: Record<string, string>,
): Promise<void> {
  const given = { flags, env: process.env, prefersTextLog: false }
  const dataDir = parseDataDir({ ...given, file: await readConfigFile(given) })
  process.stdout.write(await exportSnapshot(dataDir, file, unlockKeyFile))
}

/** Prints `error` and returns the exit code: 2 for wrong usage, which systemd does not retry, and 1 for any other failure. */
function reportError(error: unknown): number {
  // Commander has printed its own message. It also throws after --help, with exit code 0.
  if (error instanceof CommanderError) return error.exitCode === 0 ? 0 : 2
  process.stderr.write(`${explainFault(error)}\n`)
  return isFault(error, 'config/invalid') ? 2 : 1
}
