// What `edge import` opens and closes.
import type { AccessPreview, AccessProposal } from '#model/responses/access.ts'
import type { HttpClient } from '../../api-client/http-client.ts'
import { previewAccess, printPreview, unknownPreview } from '../access/preview.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import type { Session } from '../session/session.ts'
import type { ImportPlan } from './import-plan.ts'

/**
 * Prints what the plan's settings open and close.
 *
 * @param opens - The import also enables the edge.
 * @throws CommandError (conflict) if they open what a guard or Traefik has kept closed, or if that
 *   is not known, unless `isForced`.
 */
export async function reviewAccess(
  session: Session,
  engine: HttpClient,
  plan: ImportPlan,
  { opens, isForced }: { readonly opens: boolean; readonly isForced: boolean },
): Promise<void> {
  const onUnknown = (reason: string): AccessPreview => {
    const unknown = unknownPreview(reason)
    if (isForced) return unknown
    throw new CommandError(exitCodes.conflict, {
      what: [...unknown.Warnings, 'nothing was changed'].join('\nerror: '),
      hint: 'correct that, or import with --force and then check `meshctl access`',
    })
  }

  const { Acme: _, ...settings } = plan.settings
  const node = settings.Containers?.[0]?.Node
  const Engine = node === undefined ? undefined : await readEngine(engine, node).catch(() => null)
  if (Engine === null) printPreview(session, onUnknown('the engine does not list its containers'))

  const Edge = { ...settings, ...(opens && { Enabled: true }) }
  const preview = await previewAccess(session, { Edge, ...(Engine && { Engine }) }, onUnknown)
  printPreview(session, preview)

  const errors = preview.Changes.flatMap(({ Text, LiftsGuard, TraefikRefusal }) => {
    if (TraefikRefusal) return `the import ${Text}; it was closed, because ${TraefikRefusal}`
    return LiftsGuard ? `the import ${Text}` : []
  })
  if (errors.length === 0 || isForced) return
  throw new CommandError(exitCodes.conflict, {
    what: [...errors, 'nothing was changed'].join('\nerror: '),
    hint: "correct the labels or Traefik's files, or accept this with --force",
  })
}

async function readEngine(engine: HttpClient, Node: string): Promise<AccessProposal['Engine']> {
  const get = <T>(path: string): Promise<T> =>
    engine.call({ method: 'GET', path, isUnversioned: true })
  const containers = await get<Record<string, unknown>[]>('/containers/json')
  const networks = await get<{ Name: string; Driver: string }[]>('/networks')
  return {
    Node,
    // A command line may hold a secret, and mounts only make the request larger.
    Containers: containers.map(({ Command: _command, Mounts: _mounts, ...container }) => container),
    Bridges: networks.flatMap(({ Name, Driver }) => (Driver === 'bridge' ? Name : [])),
  }
}
