// `meshctl network isolate`.
import { usageError } from '../session/command-error.ts'
import { printWarnings, type Session } from '../session/session.ts'
import { describeWatch } from './calls.ts'

interface IsolateFlags {
  readonly allow?: readonly string[]
  readonly off?: boolean
  readonly accept?: readonly string[]
}

/** Isolates a network or opens it again, and prints who may call on it now. */
export async function isolateNetwork(
  session: Session,
  name: string,
  { allow, off, accept = [] }: IsolateFlags,
): Promise<void> {
  if (off && allow) throw usageError('--allow and --off cannot be combined')
  const Allow = allow
    ?.filter((list) => list !== '' && list !== 'none')
    .flatMap((list) => list.split(',').map((item) => item.trim()))
  const { Isolation, WatchedSeconds, Warnings } = await session.client.call(
    'POST /mesh/networks/{}/isolation',
    name,
    {
      body: { IsIsolated: off !== true, Accept: accept, ...(Allow && { Allow }) },
    },
  )

  printWarnings(session, { Warnings })
  const callers = Isolation ? ['its own stack', ...Isolation.Allow].join(', ') : 'every caller'
  session.io.out(
    `${name} is ${Isolation ? 'isolated' : 'open'}: a service without mesh.callers accepts ${callers}\n`,
  )
  if (WatchedSeconds !== undefined) session.io.out(describeWatch(WatchedSeconds))
}
