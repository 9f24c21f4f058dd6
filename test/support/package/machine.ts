// A disposable copy of this machine with systemd and Docker, for tests that install packages.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { productRoot } from '#platform/runtime/paths.ts'
import { runProgram, type ProgramOutput } from '../daemon.ts'
import { eventually } from '../eventually.ts'
import { namespacesUnavailable } from '../namespaces.ts'

/** A booted machine with the address 10.0.0.1. It cannot see the checkout. */
export interface BootedMachine extends AsyncDisposable {
  /** The folder that is `/srv/share` inside. */
  readonly share: string
  /** Runs a bash script as root in `/srv/share`. It stops at its first error. */
  attempt(script: string): Promise<ProgramOutput>
  /** Like `attempt`, but the script must succeed. Returns its trimmed output. */
  run(script: string): Promise<string>
}

/** Returns why no machine can boot, or null if one can. */
export const machineUnavailable = (...programs: readonly string[]): string | null =>
  namespacesUnavailable('systemctl', 'dpkg-deb', 'dockerd', 'busybox', ...programs)

/** Boots a machine with `boot-machine.sh`, and waits until its Docker responds. */
export async function bootMachine(): Promise<BootedMachine> {
  const dir = mkdtempSync(join(tmpdir(), 'meshd-machine-'))
  const share = join(dir, 'share')
  mkdirSync(share)
  // In a session of its own, so that it still cleans up if the test's process group is killed.
  const boot = spawn(join(import.meta.dirname, 'boot-machine.sh'), [dir, productRoot], {
    stdio: ['pipe', 'pipe', 'inherit'],
    detached: true,
  })
  const exited = once(boot, 'exit')
  const dispose = async (): Promise<void> => {
    boot.stdin.end()
    await exited
    rmSync(dir, { recursive: true })
  }
  try {
    const [pid] = await once(boot.stdout, 'data', { signal: AbortSignal.timeout(60_000) })
    const environment = ['HOME=/root', 'PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin']
    const enter = ['--target', String(pid).trim(), '--all', 'env', '-i', '-C', '/srv/share']
    const args = [...enter, ...environment, 'LANG=C.UTF-8']
    const attempt = (script: string): Promise<ProgramOutput> =>
      runProgram('nsenter', [...args, 'bash', '--norc', '-euo', 'pipefail', '-c', script], {
        timeoutMs: 200_000,
      })
    const run = async (script: string): Promise<string> => {
      const { code, stdout, stderr } = await attempt(script)
      if (code === 0) return stdout.trim()
      const log = await attempt('journalctl --unit meshd --lines 20 --output cat')
      return assert.fail(`${script}\nexit code ${code}\n${stdout}${stderr}\n${log.stdout}`)
    }
    await eventually(() => run('systemctl is-active docker'), 120_000, 300)
    return { share, attempt, run, [Symbol.asyncDispose]: dispose }
  } catch (error) {
    await dispose()
    throw error
  }
}
