// Spawns the ingress as a child process. It starts as a standby and binds nothing until it is
// activated.

import { spawn } from 'node:child_process'
import { join } from 'node:path'
import { entryScripts } from '#platform/runtime/paths.ts'
import { encodeActivation, type InheritedAddress } from '#wire/ingress-handover.ts'
import type { StartupSettings } from '#wire/ingress-settings.ts'

/** Everything that is passed to an ingress process on its command line. */
export interface IngressSettings extends StartupSettings {
  readonly dataDir: string
  /** How many workers start without waiting for load. Default: 1. */
  readonly minWorkers?: number
  readonly logFormat: 'json' | 'pretty'
  readonly logLevel: 'debug' | 'info' | 'warn' | 'error'
  /** The node's name, for its log lines. */
  readonly logName: string
}

/** A handle on a spawned ingress process. */
export interface IngressProcess {
  readonly pid: number
  /** The process is running and has loaded its code, so it could serve at once. */
  readonly isLoaded: boolean
  /** Resolves when the process has loaded its code, or has exited. */
  readonly loaded: Promise<void>
  /** The exit code, the signal or the spawn error. Null while the process runs. */
  readonly exitStatus: number | string | null
  /** Resolves with `exitStatus`. */
  readonly exited: Promise<number | string>
  /**
   * Activates the process. Until then it holds no port and no file, and exits with this process.
   *
   * @param inherited - The addresses of the ingress that it replaces, if that still serves.
   */
  serve(inherited?: readonly InheritedAddress[] | null): void
  kill(): void
  /** Lets this process exit while the ingress keeps running. */
  detach(): void
}

/** Exit codes and signals of an ingress that was asked to stop. */
export const cleanExitStatuses: readonly (number | string | null)[] = [0, 'SIGTERM', 'SIGINT']

/**
 * Node warns at every start that `node:ffi` is experimental. Its version is pinned for that reason.
 */
const nodeFlags = ['--disable-warning=ExperimentalWarning']

/**
 * Starts a standby ingress with the same Node, process group and standard error as this process.
 * The ingress reports on standard output that it has loaded, and is activated through standard
 * input.
 *
 * @param script - The ingress of another build; by default that of this one.
 */
export function spawnIngress(settings: IngressSettings, script?: string): IngressProcess {
  const child = spawn(process.execPath, ingressArguments(settings, script), {
    stdio: ['pipe', 'pipe', 'inherit'],
    env: { NODE_COMPILE_CACHE: join(settings.dataDir, 'compiled'), ...process.env },
  })
  let exitStatus: number | string | null = null
  let isLoaded = false
  const loaded = Promise.withResolvers<void>()
  const exited = Promise.withResolvers<number | string>()
  const onExit = (status: number | string): void => {
    exitStatus = status
    exited.resolve(status)
    loaded.resolve()
  }
  child.once('error', (error) => onExit(error.message))
  child.once('exit', (code, signal) => onExit(code ?? signal ?? 0))
  child.stdin.on('error', () => {})
  child.stdout.on('error', () => {})
  child.stdout.once('data', () => {
    isLoaded = true
    loaded.resolve()
    child.stdout.destroy()
  })
  return {
    pid: child.pid ?? 0,
    get isLoaded() {
      return isLoaded && exitStatus === null
    },
    get exitStatus() {
      return exitStatus
    },
    loaded: loaded.promise,
    exited: exited.promise,
    serve: (inherited = null) => void child.stdin.end(encodeActivation(inherited)),
    kill: () => void child.kill('SIGKILL'),
    detach: () => {
      child.stdout.destroy()
      child.unref()
    },
  }
}

/** Returns the arguments with which Node runs an ingress process. */
export function ingressArguments(
  settings: IngressSettings,
  script = entryScripts.ingressMain,
): string[] {
  const values: Record<string, string> = {
    'data-dir': settings.dataDir,
    'listen-addr': settings.listenAddr,
    'publish-addr': settings.publishAddr,
    'data-path-port': String(settings.dataPathPort),
    'min-workers': String(settings.minWorkers ?? 1),
    engine: settings.engine,
    'log-format': settings.logFormat,
    'log-level': settings.logLevel,
    ...(settings.logName === '' ? {} : { 'log-name': settings.logName }),
    ...(settings.workers === null ? {} : { workers: String(settings.workers) }),
  }
  const flags = Object.entries(values).flatMap(([flag, value]) => [`--${flag}`, value])
  return [...nodeFlags, script, ...flags]
}
