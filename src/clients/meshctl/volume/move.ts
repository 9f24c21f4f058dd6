// `volume move`.
import type { WaitFlags } from '../rollout/wait.ts'
import type { Session } from '../session/session.ts'
import { waitForTransfer } from './wait-transfer.ts'

/**
 * `volume move`: moves a volume to another node, or each volume of a stack in turn.
 *
 * @throws CommandError if a move fails.
 */
export async function moveVolumes(
  session: Session,
  reference: string,
  node: string,
  flags: Omit<WaitFlags, 'timeout'>,
): Promise<void> {
  const volumes = await session.client.call('GET /mesh/volumes/{}', reference)
  const [name] = reference.split('@')
  const isStack = volumes.every(({ ID, Name }) => ID !== name && Name !== name)
  if (!isStack) return await moveVolume(session, reference, node, flags)

  for (const { ID, Name, Home } of volumes) {
    if (Home === '') session.io.err(`warning: volume ${Name} has no home, so it does not move\n`)
    else await moveVolume(session, ID, node, flags)
  }
}

/** Moves a volume together with the volumes that share a task with it. */
async function moveVolume(
  session: Session,
  reference: string,
  node: string,
  { detach = false, quiet = false }: Omit<WaitFlags, 'timeout'>,
): Promise<void> {
  const { client, io } = session
  const { ID, Volumes } = await client.call('POST /mesh/volumes/{}/move', reference, {
    body: { Node: node },
  })
  const [first, ...others] = Volumes
  if (ID === '') return io.out(`volume ${first} stays on ${node}\n`)
  if (others.length > 0 && !quiet) {
    io.out(`${first} shares a task with ${others.join(', ')}; they move together\n`)
  }
  if (detach) return io.out(`volume ${first} is moving to ${node}\n`)
  for (const { Name, Home } of await waitForTransfer(session, ID, { isQuiet: quiet })) {
    io.out(`volume ${Name} is now on ${Home}\n`)
  }
}
