// A machine in a user namespace, as an unprivileged LXC container is.
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { runProgram } from './daemon.ts'
import { outputOf } from './meshctl.ts'
import type { LanHost } from './namespaces.ts'

/** Runs a script on a machine, and returns its output. */
export const sh = ({ prefix }: Pick<LanHost, 'prefix'>, script: string): Promise<string> =>
  outputOf(runProgram('env', [...prefix, 'sh', '-ec', script]))

/** Moves the link of `host` into a new user namespace. Its ids map to themselves, so it can use the checkout. */
export async function startContainer(
  host: LanHost,
  address: string,
): Promise<LanHost & Disposable> {
  const namespaces = ['--user', '--net', '--mount']
  // By default, Proxmox passes a device in for root alone.
  const device = 'mount -t tmpfs -o mode=755 tmpfs /dev/net && mknod -m 660 /dev/net/tun c 10 200'
  const script = `${device} && exec unshare ${namespaces.join(' ')} sh -c 'echo && exec cat'`
  const holder = spawn('unshare', ['--mount', 'sh', '-c', script])
  await once(holder.stdout, 'data')
  for (const map of ['uid_map', 'gid_map']) writeFileSync(`/proc/${holder.pid}/${map}`, '0 0 65536')
  const prefix = ['nsenter', `--target=${holder.pid}`, ...namespaces]
  await sh(host, `ip link set eth0 netns ${holder.pid}`)
  await sh(
    { prefix },
    `mount -t tmpfs tmpfs /run; mkdir /run/docker
     ip link set lo up; ip link set eth0 up; ip address add ${address}/24 dev eth0`,
  )
  return { ...host, prefix, hasUserNamespace: true, [Symbol.dispose]: () => void holder.kill() }
}
