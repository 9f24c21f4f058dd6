// Handlers for `/mesh/backup-targets`.
import * as z from 'zod'
import type { NodeId } from '#mesh/base/ids.ts'
import { describeFault, isFault, MeshError } from '#mesh/base/mesh-error.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { parseTargetAddress, type TargetAddress } from '#model/backup/address.ts'
import { backupSubjectsOf } from '#model/backup/planning/coverage.ts'
import { accessTo } from '#model/backup/planning/grants.ts'
import { stateRepositoryName } from '#model/backup/repository.ts'
import { reportOf, skippedMountsOf } from '#model/backup/planning/status.ts'
import { backupTargetByName, backupTargetsOf, targetKind } from '#model/backup/target.ts'
import type { BackupTarget } from '#model/backup/target.ts'
import { toJson } from '#model/catalog-object.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { targetNamePattern } from '#model/labels/backup-labels.ts'
import { explainMalformed, type ValueParser } from '#model/labels/label-row.ts'
import { cronPattern, timeZoneName } from '#model/labels/schedule-labels.ts'
import { nodesOf } from '#model/node.ts'
import type { AddedBackupTarget, ApiBackupTarget } from '#model/responses/backups.ts'
import { dataByName, touchName } from '#model/secrets/data-object.ts'
import { deadline, DeadlineError } from '#platform/runtime/deadline.ts'
import { newTargetPassword, repositoryPassword, scanHostKeys } from '#node/backup/repository.ts'
import type { ApiContext } from '../server/api-context.ts'
import { badRequest, conflict, notFound } from '../server/api-error.ts'
import { decode } from '../server/decode.ts'
import { readJson } from '../server/request-body.ts'
import { sendJson, type RequestContext } from '../server/request-context.ts'

const maxTargets = 8
/** restic repeats a failed request for minutes. */
const checkTimeoutMs = 60_000

const likeLabel = (parser: ValueParser<string>, fallback: string) =>
  z
    .string()
    .superRefine((value, context) => {
      if (parser.parse(value) !== null) return
      context.addIssue({ code: 'custom', message: explainMalformed(parser, value) })
    })
    .default(fallback)

const requestSchema = z.object({
  Name: z.string().regex(targetNamePattern, 'must be 1 to 64 letters, digits or ._-'),
  Address: z.string().max(1024),
  Secret: z.string().min(1).max(64).optional(),
  Schedule: likeLabel(cronPattern, '@daily'),
  TimeZone: likeLabel(timeZoneName, 'UTC'),
  Password: z.string().min(1).max(1024).optional(),
})

/** `GET /mesh/backup-targets`. */
export async function listTargets(context: ApiContext, request: RequestContext): Promise<void> {
  const { catalog } = await context.requestedView(request)
  const targets = backupTargetsOf(catalog).map(
    ({ Password: _a, HostKeys: _b, SharedSecretID: _c, ...rest }) => rest,
  )
  sendJson<ApiBackupTarget[]>(request, 200, targets)
}

/** The APIs that are checking a new target. */
const adding = new WeakSet<ApiContext>()

/** `POST /mesh/backup-targets`: checks a target, stores it, and responds with a new password. */
export async function addTarget(context: ApiContext, request: RequestContext): Promise<void> {
  context.requireManager()
  if (context.forwardToLeader(request)) return
  const wanted = decode(requestSchema, await readJson(request.req), 'backup target')
  if (adding.has(context)) {
    throw conflict('another backup target is being added', undefined, 'try again in a minute')
  }
  adding.add(context)
  try {
    sendJson<AddedBackupTarget>(request, 201, await checkAndStore(context, wanted))
  } finally {
    adding.delete(context)
  }
}

async function checkAndStore(
  context: ApiContext,
  { Secret, Password, ...wanted }: z.infer<typeof requestSchema>,
): Promise<AddedBackupTarget> {
  const { catalog } = await context.linearizableView()
  const address = parseTargetAddress(wanted.Address)
  if ('problem' in address) throw badRequest('invalid backup target', address.problem)
  requireNew(catalog, wanted.Name, address)
  const secret = Secret === undefined ? undefined : dataByName(catalog, 'secret', Secret)
  if (Secret !== undefined && secret === undefined) throw notFound('secret', Secret)
  if (secret && address.kind === 'node') throw badRequest('a node: target needs no secret')
  const target: BackupTarget = {
    ...wanted,
    ...(address.kind === 'node' && { StoreNode: findNode(catalog, address.node) }),
    ...(address.kind === 'sftp' && {
      HostKeys: (await checked(scanHostKeys(address), wanted)).join('\n'),
    }),
    ...(secret && { Secret: secret.name, SharedSecretID: '' }),
    Password: Password ?? newTargetPassword(),
  }
  const access = accessTo(catalog, target, stateRepositoryName, repositoryPassword)
  using limit = deadline(context.deps.clock, checkTimeoutMs)
  const restic = context.deps.openRepository(access, limit.signal)
  const hadBackups = await checked(restic.exists(), wanted)
  if (!hadBackups) await checked(restic.ensure(), wanted)
  const object = { kind: targetKind, id: target.Name, claims: [], body: toJson(target) }
  await context.write([{ kind: 'create', object }, ...(secret ? [touchName(secret)] : [])])
  const subjects = backupSubjectsOf(catalog, [target])
  const atRisk = subjects.flatMap(({ volume, isCovered }) =>
    volume && isCovered && volume.home === target.StoreNode ? volume.name : [],
  )
  const Warnings = [
    Password !== undefined && !hadBackups && `${target.Address} had no backups yet`,
    atRisk.length > 0 &&
      `the target is also the home of ${atRisk.join(', ')}, so it does not protect from the loss of that node`,
  ].filter((warning) => warning !== false)
  return {
    ...(Password === undefined && { Password: target.Password }),
    Repositories: subjects
      .filter(({ isCovered }) => isCovered)
      .map((it) => reportOf(it, context.localView().catalog, context.deps.clock.nowMs())),
    Skipped: skippedMountsOf(catalog),
    Warnings,
  }
}

function requireNew(catalog: CatalogReader, name: string, address: TargetAddress): void {
  const targets = backupTargetsOf(catalog)
  if (targets.some(({ Name }) => Name === name))
    throw conflict(`backup target ${name} already exists`)
  const duplicate = targets.find(({ Address }) => jsonEqual(parseTargetAddress(Address), address))
  if (duplicate !== undefined)
    throw conflict(`backup target ${duplicate.Name} already has this address`)
  if (targets.length >= maxTargets)
    throw conflict(`a cluster can have at most ${maxTargets} backup targets`)
}

function findNode(catalog: CatalogReader, name: string): NodeId {
  const [node, ...others] = nodesOf(catalog).filter((it) => it.id === name || it.name === name)
  if (node === undefined) throw notFound('node', name)
  if (others.length > 0)
    throw badRequest(`several nodes are named ${name}`, undefined, 'use the ID')
  return node.id
}

/** Turns a failure of a step of the check into a response. */
async function checked<T>(step: Promise<T>, { Address }: { readonly Address: string }): Promise<T> {
  try {
    return await step
  } catch (error) {
    if (isFault(error, 'backup/wrong-password')) {
      throw conflict(
        `${Address} already has backups`,
        'they have another password',
        '`meshctl cluster recover` restores them; to add to them, give their password with --password-file',
      )
    }
    const isTimedOut = error instanceof DeadlineError
    if (!isTimedOut && !(error instanceof MeshError)) throw error
    throw badRequest(
      `cannot use ${Address} for backups`,
      isTimedOut ? `it did not respond within ${checkTimeoutMs / 1000} s` : describeFault(error),
      'check the address and the secret, and that the leader can reach the server',
    )
  }
}

/** `DELETE /mesh/backup-targets/{name}`. The backups stay on the target. */
export async function removeTarget(context: ApiContext, request: RequestContext): Promise<void> {
  const { catalog } = await context.linearizableView()
  const id = request.reference
  if (backupTargetByName(catalog, id) === undefined) throw notFound('backup target', id)
  await context.write([{ kind: 'delete', ref: { kind: targetKind, id }, ifVersion: null }])
  request.res.writeHead(204).end()
}
