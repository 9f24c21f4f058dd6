// The fields of `POST /mesh/edge` that change the edge's aliases.
import * as z from 'zod'
import { canonicalIp } from '#mesh/base/ip-address.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import {
  aliasNamePattern,
  isSameAlias,
  maxAliases,
  type AliasKey,
  type EdgeAlias,
} from '#model/edge/aliases/alias.ts'
import type { EdgeSettings, EntryPointSettings } from '#model/edge/settings.ts'
import { nodeById } from '#model/node.ts'
import { nodeNameOf } from '../cluster/node-role.ts'
import { badRequest } from '../server/api-error.ts'
import { findObject } from '../server/lookup.ts'
import { entryPointName } from './entry-point-defaults.ts'

const name = z.string().regex(aliasNamePattern, 'must have only letters, digits and . _ -')
const key = { Network: name, Node: z.string().min(1).max(255).exactOptional() }
const address = z.union([z.ipv4(), z.ipv6()]).transform((text) => canonicalIp(text) ?? text)

/** The schemas of the fields. A node is given by its name or id. */
export const aliasFields: {
  readonly Aliases: z.ZodDefault<z.ZodType<EdgeAlias[]>>
  readonly RemovedAliases: z.ZodDefault<z.ZodType<AliasKey[]>>
} = {
  Aliases: z
    .array(
      z.strictObject({
        ...key,
        Names: z.array(name).max(256),
        Addresses: z.array(address).max(2).exactOptional(),
        Ports: z.record(entryPointName, z.int().min(1).max(65_535)).exactOptional(),
      }),
    )
    .max(maxAliases)
    .default([]),
  RemovedAliases: z.array(z.object(key)).max(maxAliases).default([]),
}

/**
 * Returns the aliases after a change.
 *
 * @param entryPoints - The entry points after the change.
 * @throws ApiError 400 or 404 for an alias that cannot work.
 */
export function changeAliases(
  catalog: CatalogReader,
  { Aliases: current }: EdgeSettings,
  change: { readonly added: readonly EdgeAlias[]; readonly removed: readonly AliasKey[] },
  entryPoints: readonly EntryPointSettings[],
): Pick<EdgeSettings, 'Aliases'> {
  const withNodeId = <Key extends AliasKey>(alias: Key): Key =>
    // A node that has left the cluster has only its id.
    alias.Node === undefined || current?.some(({ Node }) => Node === alias.Node)
      ? alias
      : { ...alias, Node: findObject(catalog, 'node', alias.Node, nodeNameOf).id }

  const removed = change.removed.map(withNodeId)
  let Aliases = (current ?? []).filter((alias) => !removed.some((it) => isSameAlias(it, alias)))
  for (const alias of change.added.map(withNodeId)) {
    const error = findAliasError(catalog, alias, entryPoints)
    if (error !== null) throw badRequest(`the alias on ${alias.Network} is invalid`, error)
    Aliases = [...Aliases.filter((it) => !isSameAlias(it, alias)), alias]
  }
  if (Aliases.length > maxAliases) {
    throw badRequest(`the edge can have aliases on at most ${maxAliases} networks`)
  }

  const hasInternal = entryPoints.some(({ IsInternal }) => IsInternal)
  return current !== undefined || Aliases.length > 0 || hasInternal ? { Aliases } : {}
}

function findAliasError(
  catalog: CatalogReader,
  { Network, Node, Names, Addresses = [], Ports = {} }: EdgeAlias,
  entryPoints: readonly EntryPointSettings[],
): string | null {
  const unknown = Object.keys(Ports).find((it) => !entryPoints.some(({ Name }) => Name === it))
  if (unknown !== undefined) return `there is no entry point ${unknown}`
  if (Names.length + Addresses.length === 0) return 'it has neither a name nor an address'
  if (Network === 'bridge') return "Docker's default bridge has neither names nor fixed addresses"
  if (Node === undefined) {
    return Addresses.length > 0 ? 'a fixed address needs a bridge network and its node' : null
  }

  if (nodeById(catalog, Node)?.runtime === 'process') return 'its node has no containers'
  const families = new Set(Addresses.map((it) => it.includes(':')))
  return families.size < Addresses.length ? 'it has two addresses of one family' : null
}

/** Lists the aliases on bridge networks, which only an admin may change. */
export const bridgeAliasesOf = ({ Aliases = [] }: EdgeSettings): EdgeAlias[] =>
  Aliases.filter(({ Node }) => Node !== undefined)
