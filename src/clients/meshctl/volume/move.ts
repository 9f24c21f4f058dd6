// `volume move`.
import type { WaitFlags } from '../rollout/wait.ts'
import type { Session } from '../session/session.ts'
import { waitForTransfer } from './wait-transfer.ts'

/**
 * `volume move`: moves a volume to another node, together with the volumes that share a task with
 * it.
 *
 * @throws CommandError if the move fails.
 */
export async function moveVolume(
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
