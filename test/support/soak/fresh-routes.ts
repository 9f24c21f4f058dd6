// Prints the HTTP routes of a snapshot file as a debug bundle has them. A new process has no caches.
import { readFileSync } from 'node:fs'
import { applyTransaction } from '#mesh/catalog/apply-transaction.ts'
import { Catalog } from '#mesh/catalog/catalog.ts'
import { decodeSnapshot } from '#api/cluster/snapshot-file.ts'
import { compiledEdgeOf } from '#model/cluster/edge.ts'
import { redactValue } from '#model/diagnosis/redaction.ts'

const { objects } = decodeSnapshot(readFileSync(process.argv[2] ?? ''))
const changes = objects.map((object) => ({ kind: 'create', object }) as const)
const { catalog } = applyTransaction(Catalog.empty, { request: 'load', atMs: 1, changes }, 1)
process.stdout.write(JSON.stringify(redactValue({ edge: compiledEdgeOf(catalog)?.routes })))
