// `service promote` and `service preview`, which act on a canary.
import { converge } from '../rollout/converge.ts'
import { waitOptions, type WaitFlags } from '../rollout/wait.ts'
import type { Session } from '../session/session.ts'
import { findService } from './find-service.ts'

/** Ends the current step of a canary, and waits for the update or the next step without a time. */
export async function promoteService(
  session: Session,
  name: string,
  flags: WaitFlags & { readonly full?: boolean },
): Promise<void> {
  const options = waitOptions(flags)
  const { ID } = await findService(session, name)
  await session.client.call('POST /services/{}/promote', ID, {
    query: { full: `${flags.full === true}` },
  })
  session.io.out(`${name}\n`)
  if (flags.detach !== true) await converge(session, ID, options, 'promote')
}

/** Prints a token that selects the new version, and how to send it. */
export async function previewService(
  session: Session,
  name: string,
  flags: { readonly quiet?: boolean },
): Promise<void> {
  const { ID } = await findService(session, name)
  const { Name, Token } = await session.client.call('POST /services/{}/preview', ID)
  const instructions = [
    `HTTP requests with this header or cookie reach the new version of ${name}, until the canary ends:`,
    `  curl -H '${Name}: ${Token}' URL`,
    `  document.cookie = '${Name}=${Token}; path=/'   (in the console of a browser)`,
  ]
  session.io.out(`${flags.quiet === true ? Token : instructions.join('\n')}\n`)
}
