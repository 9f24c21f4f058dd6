import { parseTemplate } from './template.ts'
import type { CliIo } from '../session.ts'
import { formatTable } from './format.ts'

/** The values of a row by Docker's template names, such as `CurrentState`. */
type RowFields = Readonly<Record<string, string>>

/** One object of a listing. */
export interface ListingRow {
  readonly fields: RowFields
  /** Cells that differ in the default table only, such as the `*` after this node's ID. */
  readonly tableOverrides?: RowFields
}

/** The output of an `ls` or `ps` command, before formatting. */
export interface Listing {
  /** Field and heading, in order. */
  readonly columns: readonly (readonly [field: string, heading: string])[]
  readonly rows: readonly ListingRow[]
}

/** The flags of the `ls` commands. */
export interface ListingOptions {
  readonly format?: string
  readonly quiet?: boolean
  readonly filter?: readonly string[]
}

/** Prints a listing as ids, a table, JSON lines or through a template. */
export function printListing(io: CliIo, listing: Listing, options: ListingOptions): void {
  if (options.quiet === true) return printEach(io, listing.rows, (fields) => fields['ID'] ?? '')
  const format = options.format ?? 'table'
  if (format === 'json') return printEach(io, listing.rows, JSON.stringify)
  if (format === 'table') return printTable(io, listing)
  if (format.startsWith('table ')) return printCustomTable(io, listing, format.slice(6))
  const template = parseTemplate(format)
  printEach(io, listing.rows, (fields) => template.render(fields))
}

function printEach(
  io: CliIo,
  rows: readonly ListingRow[],
  render: (fields: RowFields) => string,
): void {
  for (const { fields } of rows) io.out(`${render(fields)}\n`)
}

function printTable(io: CliIo, { columns, rows }: Listing): void {
  const cells = rows.map(({ fields, tableOverrides }) =>
    columns.map(([field]) => tableOverrides?.[field] ?? fields[field] ?? ''),
  )
  io.out(formatTable([columns.map(([, heading]) => heading), ...cells]))
}

function printCustomTable(io: CliIo, { columns, rows }: Listing, text: string): void {
  const template = parseTemplate(text)
  const headings = new Map(columns)
  const header: RowFields = Object.fromEntries(
    template.fields.map((field) => [field, headings.get(field) ?? field.toUpperCase()]),
  )
  const records = [header, ...rows.map(({ fields }) => fields)]
  const cells = records.map((row) => template.render(row).split('\t'))
  io.out(formatTable(cells))
}

/**
 * Prints the output of `inspect`: a JSON array, JSON lines, or each object through a template. A
 * template sees the `optional` fields as null if an object lacks them.
 */
export function printObjects(
  io: CliIo,
  objects: readonly object[],
  { format, optional = [] }: { readonly format?: string; readonly optional?: readonly string[] },
): void {
  if (format === undefined) return io.out(`${JSON.stringify(objects, null, 4)}\n`)
  if (format === 'json') {
    for (const object of objects) io.out(`${JSON.stringify(object)}\n`)
    return
  }
  const template = parseTemplate(format)
  for (const object of objects) io.out(`${template.render(withNulls(object, optional))}\n`)
}

/** The added fields are not enumerable, so that `{{json .}}` prints the object unchanged. */
function withNulls(object: object, fields: readonly string[]): object {
  const filled = { ...object }
  for (const field of fields) {
    if (!Object.hasOwn(filled, field)) Object.defineProperty(filled, field, { value: null })
  }
  return filled
}
