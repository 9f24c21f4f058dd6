// Chooses the user of the ingress process, for a daemon that is root.

import { crc32 } from 'node:zlib'
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { UserIds } from '#platform/kernel/sandbox/credentials.ts'
import { syscallArchitectures } from '#platform/kernel/sandbox/raw-syscall.ts'
import { runProgram } from '#platform/runtime/run-program.ts'

/** The account that the Debian package creates. */
const packagedAccount = 'meshd-ingress'
/** Ids that neither useradd nor systemd assigns (https://systemd.io/UIDS-GIDS). */
const spareIds = { first: 60_800, count: 256 } as const
const maxCandidates = 4
const lookupTimeoutMs = 3000

export interface IngressUser extends UserIds {
  /** The account's name. Null if the id has no account. */
  readonly name: string | null
}

/** Resolves with the account that has a name or a uid, or with null. */
type FindAccount = (key: string) => Promise<IngressUser | null>

const findAccount: FindAccount = async (key) => {
  const options = { isBrief: true, timeoutMs: lookupTimeoutMs }
  const { output } = await runProgram('getent', ['passwd', key], options)
  const [, name, uid, gid] = /^([^:]*):[^:]*:(\d+):(\d+):/.exec(String(output)) ?? []
  return name === undefined ? null : { name, uid: Number(uid), gid: Number(gid) }
}

const canChangeUser = (): boolean =>
  process.platform === 'linux' &&
  syscallArchitectures.includes(process.arch) &&
  process.getuid?.() === 0

/**
 * Returns the user of `--ingress-user`, or else the package's account, or else an id without an
 * account. That id follows from the data directory, so it is the same after a restart.
 *
 * @returns Null if the ingress runs as the daemon does, without confinement.
 * @throws MeshError `ingress/unknown-user` if the setting names no account.
 */
export async function chooseIngressUser(
  { ingressUser, dataDir }: { readonly ingressUser: string | null; readonly dataDir: string },
  { isRoot, find } = { isRoot: canChangeUser(), find: findAccount },
): Promise<IngressUser | null> {
  if (!isRoot || ingressUser === 'root') return null
  const account = await find(ingressUser ?? packagedAccount)
  if (ingressUser !== null) {
    const user = account ?? (/^\d+$/.test(ingressUser) ? idsOf(Number(ingressUser)) : null)
    if (user === null) throw new MeshError({ code: 'ingress/unknown-user', user: ingressUser })
    return user.uid === 0 ? null : user
  }
  if (account !== null) return account
  // A directory service may have given the id to a person.
  for (let attempt = 1; ; attempt++) {
    const id = spareIds.first + (crc32(dataDir, attempt) % spareIds.count)
    if (attempt === maxCandidates || (await find(String(id))) === null) return idsOf(id)
  }
}

const idsOf = (id: number): IngressUser => ({ name: null, uid: id, gid: id })
