// The operator's own machine: this checkout, with a home of its own and an SSH key for the Debian hosts.

import assert from 'node:assert/strict'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import which from 'which'
import { productRoot } from '#platform/runtime/paths.ts'
import { runProgram, type ProgramOutput } from '../daemon.ts'
import type { DebianLan } from './debian-hosts.ts'
import { runOnAll } from './host-cluster.ts'

/** Runs bash scripts in its home, with the error output as part of `stdout`. */
export interface Workstation {
  readonly home: string
  attempt(script: string): Promise<ProgramOutput>
  /** The script must succeed. Returns its trimmed output. */
  run(script: string): Promise<string>
}

/** Starts a hardened sshd on every host. Every user there accepts the key `key` of the shared folder. */
export async function createWorkstation(lan: DebianLan): Promise<Workstation> {
  const home = join(lan.dir, 'home')
  mkdirSync(home)
  const names = lan.hosts.map(({ name, address }) => `Host ${name}\nHostName ${address}\n`).join('')
  // Only the first of several logins gets this port.
  const forward = 'LocalForward 127.0.61.1:5432 localhost:5432'
  const options = `StrictHostKeyChecking accept-new\nLogLevel ERROR\nBatchMode yes\n${forward}\n${names}`
  writeFileSync(join(lan.share, 'ssh_config'), options)
  // ssh does not look for its files in $HOME.
  const flags = `-F ${lan.share}/ssh_config -i ${lan.share}/key -oUserKnownHostsFile=${home}/known_hosts`
  writeFileSync(join(home, 'ssh'), `#!/bin/sh\nexec ${which.sync('ssh')} ${flags} "$@"\n`, {
    mode: 0o755,
  })
  const env = [`HOME=${home}`, `PATH=${home}:${productRoot}/bin:${process.env['PATH']}`]
  const workstation: Workstation = {
    home,
    async attempt(script) {
      const shell = ['bash', '--norc', '-euo', 'pipefail', '-c', `exec 2>&1 </dev/null; ${script}`]
      const args = ['-i', '-C', home, ...env, ...shell]
      const result = await runProgram('env', args, { timeoutMs: 900_000 })
      console.log(`$ ${script}\n${result.stdout}`)
      return result
    },
    async run(script) {
      const { code, stdout } = await this.attempt(script)
      assert.equal(code, 0, `${script}\n${stdout}`)
      return stdout.trim()
    },
  }
  await workstation.run(`ssh-keygen -q -t ed25519 -N '' -f ${lan.share}/key`)
  await runOnAll(
    lan,
    `install -D -m 644 key.pub /etc/ssh/authorized_keys
    mkdir -p /etc/ssh/sshd_config.d
    printf '%s\\n' 'AuthorizedKeysFile /etc/ssh/authorized_keys' 'AllowTcpForwarding no' \\
      'AllowStreamLocalForwarding no' 'MaxSessions 2' >/etc/ssh/sshd_config.d/keys.conf
    printf 'APT::Get::Assume-Yes "true";\\nAcquire::Retries "0";\\n' >/etc/apt/apt.conf.d/91offline
    apt-get install openssh-server sudo`,
  )
  return workstation
}
