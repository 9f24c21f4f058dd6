// Handlers for `/mesh/backup-targets`.
import * as z from 'zod'
import { skippedMountsOf } from '#manager/backup/planning/gaps.ts'
import { withRequest } from '#manager/backup/planning/runs.ts'
import { reportOf } from '#manager/backup/planning/status.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { causeOf, isFault, MeshError, quote } from '#mesh/base/mesh-error.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { parseTargetAddress } from '#model/backup/address.ts'
import { backupSubjectsOf, putRepository } from '#model/backup/planning/coverage.ts'
import { accessTo } from '#model/backup/planning/grants.ts'
import { stateRepositoryName } from '#model/backup/repository.ts'
import { formerStoresOf } from '#model/backup/store-node.ts'
import { backupTargetByName, backupTargetsOf, targetKind } from '#model/backup/target.ts'
import type { BackupTarget } from '#model/backup/target.ts'
import { deleteChange, toJson } from '#model/catalog-object.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { targetNamePattern } from '#model/labels/backup-labels.ts'
import { explainMalformed, type ValueParser } from '#model/labels/label-row.ts'
import { cronPattern, timeZoneName } from '#model/labels/schedule-labels.ts'
import { nodesOf } from '#model/node.ts'
import type { AddedBackupTarget } from '#model/responses/backups.ts'
import { dataByName, touchName } from '#model/secrets/data-object.ts'
import { newTargetPassword, repositoryPassword, scanHostKeys } from '#node/backup/repository.ts'
import { deadline, DeadlineError } from '#platform/runtime/deadline.ts'
import { retryOnContention, type ApiContext, type ApiHandler } from '../server/api-context.ts'
import { badRequest, conflict, notFound } from '../server/api-error.ts'
import { nodeNotFound } from '../server/lookup.ts'
import { decodeBody } from '../server/decode.ts'
import { sendJson } from '../server/request-context.ts'
import { checkPrograms } from './programs.ts'

const maxTargets = 8
/**
 * Time limit for opening a target's repository as a check. Without it, restic repeats a failed
 * request for minutes.
 */
const checkTimeoutMs = 60_000

const likeLabel = (parser: ValueParser<string>) =>
  z.string().superRefine((value, context) => {
    if (parser.parse(value) !== null) return
    context.addIssue({ code: 'custom', message: explainMalformed(parser, value) })
  })

const requestSchema = z.object({
  Name: z.string().regex(targetNamePattern, 'must be 1 to 64 letters, digits or ._-'),
  Address: z.string().max(1024),
  Secret: z.string().min(1).max(64).optional(),
  Schedule: likeLabel(cronPattern).default('@daily'),
  TimeZone: likeLabel(timeZoneName).default('UTC'),
  Password: z.string().min(1).max(1024).optional(),
})

/**
 * Wraps the schema of a field for an update: an empty value gives the default of a new target, and
 * an absent value stays absent.
 */
const orDefault = (field: z.ZodType<string, string | undefined>) =>
  z
    .string()
    .transform((text): string | undefined => text || undefined)
    .pipe(field)
    .exactOptional()

const updateSchema = z.strictObject({
  Address: requestSchema.shape.Address.optional(),
  Secret: z.string().max(64).optional(),
  Schedule: orDefault(requestSchema.shape.Schedule),
  TimeZone: orDefault(requestSchema.shape.TimeZone),
})

export const listTargets: ApiHandler<'GET /mesh/backup-targets'> = async (context, request) => {
  const { catalog } = await context.requestedView(request)
  const targets = backupTargetsOf(catalog).map(
    ({ Password: _a, HostKeys: _b, StoreRemovedAtMs: _c, IsPasswordGiven: _d, ...rest }) => rest,
  )
  sendJson(request, 200, targets)
}

/** The APIs that are checking a target. */
const checking = new WeakSet<ApiContext>()

async function alone<T>(context: ApiContext, check: () => Promise<T>): Promise<T> {
  if (checking.has(context)) {
    throw conflict('another backup target is being checked', undefined, 'try again in a minute')
  }
  checking.add(context)
  return await check().finally(() => checking.delete(context))
}

/** `POST /mesh/backup-targets`: checks a target, stores it, and responds with a new password. */
export const addTarget: ApiHandler<'POST /mesh/backup-targets'> = async (context, request) => {
  context.requireManager()
  if (context.forwardToLeader(request)) return
  const wanted = await decodeBody(request, requestSchema, 'backup target')
  const added = await alone(context, () => checkAndStore(context, wanted))
  sendJson(request, 201, added)
}

async function checkAndStore(
  context: ApiContext,
  { Secret, Password, ...wanted }: z.infer<typeof requestSchema>,
): Promise<AddedBackupTarget> {
  const { catalog } = await context.linearizableView()
  requireNew(catalog, wanted.Name)
  const secret = findSecret(catalog, Secret, wanted.Address)
  const target: BackupTarget = {
    ...wanted,
    ...(await placeOf(catalog, wanted.Name, wanted.Address)),
    ...(secret && { Secret: secret.name }),
    Password: Password ?? newTargetPassword(),
    ...(Password !== undefined && { IsPasswordGiven: true }),
  }

  const programWarnings = await checkPrograms(context, target)
  const hadBackups = await openState(context, catalog, target)
  const object = { kind: targetKind, id: target.Name, claims: [], body: toJson(target) }
  await context.write([{ kind: 'create', object }, ...(secret ? [touchName(secret)] : [])])

  const subjects = backupSubjectsOf(catalog, [target])
  const atRisk = subjects.flatMap(({ volume, isCovered, body }) =>
    volume && isCovered && volume.home === target.StoreNode ? (body.Volume?.Name ?? []) : [],
  )
  const Warnings = [
    ...programWarnings,
    Password !== undefined && !hadBackups && `${target.Address} had no backups yet`,
    atRisk.length > 0 &&
      `the target is also the home of ${atRisk.join(', ')}, so it does not protect from the loss of that node`,
  ].filter((warning) => warning !== false)

  return {
    ...(Password === undefined && { Password: target.Password }),
    Repositories: subjects
      .filter(({ isCovered }) => isCovered)
      .map((it) => reportOf(it, context.localView().catalog, context.deps.clock.nowMs())),
    Skipped: skippedMountsOf(catalog, true),
    Warnings,
  }
}

/** `POST /mesh/backup-targets/{name}/update`. A new address or secret is checked first. The password stays. */
export const updateTarget: ApiHandler<'POST /mesh/backup-targets/{}/update'> = async (
  context,
  request,
) => {
  context.requireManager()
  if (context.forwardToLeader(request)) return
  const wanted = await decodeBody(request, updateSchema, 'backup target')
  const Warnings = await alone(context, () => checkAndUpdate(context, request.reference, wanted))
  sendJson(request, 200, { Warnings })
}

/**
 * Applies a change to a backup target, after it has checked a new address or secret. Returns the
 * warnings.
 *
 * @returns The warnings.
 */
async function checkAndUpdate(
  context: ApiContext,
  name: string,
  wanted: z.infer<typeof updateSchema>,
): Promise<string[]> {
  const { catalog } = await context.linearizableView()
  const former = backupTargetByName(catalog, name)
  if (former === undefined) throw notFound('backup target', name)

  const {
    Address = former.Address,
    Schedule = former.Schedule,
    TimeZone = former.TimeZone,
  } = wanted
  const isMoved = wanted.Address !== undefined
  const inherited = Address.startsWith('node:') ? '' : former.Secret
  const secret = findSecret(catalog, (wanted.Secret ?? inherited) || undefined, Address)
  const { StoreNode: _a, StoreRemovedAtMs: _b, HostKeys: _c, ...unplaced } = former
  const placed = isMoved
    ? { ...unplaced, ...formerStoresOf(former), ...(await placeOf(catalog, name, Address)) }
    : former
  const { Secret: _d, ...rest } = placed
  const target = {
    ...rest,
    Schedule,
    TimeZone,
    ...(secret && { Secret: secret.name }),
  }

  // Try a new address or secret before it is stored.
  const isChecked = isMoved || wanted.Secret !== undefined
  const warnings = isMoved ? await checkPrograms(context, target) : []
  const hadBackups = !isChecked || (await openState(context, catalog, target))

  const object = { kind: targetKind, id: name, claims: [], body: toJson(target) }
  const ifVersion = catalog.get(targetKind, name)?.version ?? null
  await context.write([
    { kind: 'update', object, ifVersion },
    ...(secret ? [touchName(secret)] : []),
  ])
  if (hadBackups) return warnings

  // The new address is empty, so request a backup of everything.
  for (const { id } of backupSubjectsOf(catalog, [target])) {
    await retryOnContention(context, async (view) => {
      const subject = backupSubjectsOf(view.catalog).find((it) => it.id === id && it.isCovered)
      const changes = subject ? putRepository(subject, withRequest(subject.body, 'backup')) : []
      if (changes.length > 0) await context.write(changes)
    })
  }
  return [
    ...warnings,
    `${Address} has none of the earlier backups, so they will be listed as missing, and new ones start now; to keep them, copy the folders of ${former.Address} to another address first, and name that one`,
  ]
}

function findSecret(catalog: CatalogReader, name: string | undefined, address: string) {
  if (name === undefined) return undefined
  const secret = dataByName(catalog, 'secret', name)
  if (secret === undefined) throw notFound('secret', name)
  if (address.startsWith('node:')) throw badRequest('a node: target needs no secret')
  return secret
}

/** Resolves the address of the target `name`: its node, or the keys of its SSH server. */
async function placeOf(
  catalog: CatalogReader,
  name: string,
  Address: string,
): Promise<Pick<BackupTarget, 'Address' | 'StoreNode' | 'HostKeys'>> {
  const address = parseTargetAddress(Address)
  if ('problem' in address) throw badRequest('invalid backup target', address.problem)
  const duplicate = backupTargetsOf(catalog).find(
    (it) => it.Name !== name && jsonEqual(parseTargetAddress(it.Address), address),
  )
  if (duplicate !== undefined) {
    throw conflict(`backup target ${duplicate.Name} already has this address`)
  }
  return {
    Address,
    ...(address.kind === 'node' && { StoreNode: findNode(catalog, address.node) }),
    ...(address.kind === 'sftp' && {
      HostKeys: (await checked(scanHostKeys(address), { Address })).join('\n'),
    }),
  }
}

/** Opens or creates the repository of the state, and returns whether it existed. */
async function openState(
  context: ApiContext,
  catalog: CatalogReader,
  target: BackupTarget,
): Promise<boolean> {
  const access = accessTo(catalog, target, stateRepositoryName, repositoryPassword)
  using limit = deadline(context.deps.clock, checkTimeoutMs)
  const restic = context.deps.openRepository(access, limit.signal)
  const exists = await checked(restic.exists(), target)

  // Workers reach S3 and SFTP through another client. It is tried before the repository is created,
  // because a refusal after that would leave a repository whose password nobody has seen.
  if (target.StoreNode === undefined) {
    await checked(context.deps.probeRepository(access, limit.signal), target)
  }

  if (!exists && !target.IsReadOnly) await checked(restic.ensure(), target)
  return exists
}

function requireNew(catalog: CatalogReader, name: string): void {
  const targets = backupTargetsOf(catalog)
  if (targets.some(({ Name }) => Name === name)) {
    throw conflict(
      `backup target ${name} already exists`,
      undefined,
      'change it with `meshctl backup target update`',
    )
  }
  if (targets.length >= maxTargets) {
    throw conflict(`a cluster can have at most ${maxTargets} backup targets`)
  }
}

function findNode(catalog: CatalogReader, name: string): NodeId {
  const named = nodesOf(catalog).filter((it) => it.id === name || it.name === name)
  // A machine that has joined again has left a node of its name, which is down.
  const up = named.filter(({ state }) => state !== 'down')
  const [node, ...others] = up.length > 0 ? up : named
  if (node === undefined) throw nodeNotFound(catalog, name)
  if (others.length > 0) {
    throw badRequest(`several nodes are named ${name}`, undefined, 'use the ID')
  }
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
    const { why, hint } = causeOf(error)
    const usualHint = why.includes('unknown authority')
      ? "append the certificate of the server's CA to the secret, in PEM format"
      : 'check the address and the secret, and that the leader can reach the server'
    throw badRequest(
      `cannot use ${Address} for backups`,
      isTimedOut ? `it did not respond within ${checkTimeoutMs / 1000} s` : quote(why),
      hint || usualHint,
    )
  }
}

/** `DELETE /mesh/backup-targets/{name}`. The backups stay on the target. */
export const removeTarget: ApiHandler<'DELETE /mesh/backup-targets/{}'> = async (
  context,
  request,
) => {
  const { catalog } = await context.linearizableView()
  const id = request.reference
  if (backupTargetByName(catalog, id) === undefined) throw notFound('backup target', id)
  await context.write([deleteChange(targetKind, id, null)])
  request.res.writeHead(204).end()
}
