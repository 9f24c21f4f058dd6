// Renders the commands of `meshd` and `meshctl` as man pages and as Markdown.

import type { Command } from 'commander'
import { createDaemonProgram } from '#meshd/config/command-line.ts'
import { createProgram } from '#clients/meshctl/program.ts'
import type { CliIo } from '#clients/meshctl/session/session.ts'

/** The programs, with the section of the manual that each belongs to. */
export const manSections = { meshd: 8, meshctl: 1 } as const

/** `meshd` or `meshctl`. */
export type ProgramName = keyof typeof manSections

/** The keys of `manSections`. */
export const programNames = Object.keys(manSections) as readonly ProgramName[]

/** What the help of one command shows. */
interface CommandPage {
  /** Such as `meshctl service ls`. */
  readonly path: string
  readonly usage: string
  readonly description: string
  readonly aliases: readonly string[]
  /** Arguments that have a description, and flags. */
  readonly terms: readonly (readonly [term: string, description: string])[]
  /** The preformatted text after the flags. */
  readonly notes: string
}

// No command runs, so nothing uses the terminal.
const meshctlProgram = await createProgram({ env: {} } as CliIo)

const noAction = (): Promise<void> => Promise.resolve()

/** Returns the pages of a program and all of its commands, in the order of the help. */
function pagesOf(name: ProgramName): CommandPage[] {
  return describe(
    name === 'meshd'
      ? createDaemonProgram({ up: noAction, dev: noAction, snapshot: noAction })
      : meshctlProgram,
  )
}

function describe(command: Command, parents: readonly string[] = []): CommandPage[] {
  const help = command.createHelp()
  const path = [...parents, command.name()]
  let printed = ''
  command.configureOutput({ writeOut: (text) => void (printed += text) }).outputHelp()
  const options = help.visibleOptions(command).filter(({ long }) => long !== '--help')
  const page: CommandPage = {
    path: path.join(' '),
    usage: `${path.join(' ')} ${command.usage()}`,
    description: command.description(),
    aliases: command.aliases(),
    terms: [
      ...help
        .visibleArguments(command)
        .map((each) => [each.name(), help.argumentDescription(each)] as const),
      ...options.map((each) => [each.flags, help.optionDescription(each)] as const),
    ],
    notes: printed.replace(command.helpInformation(), '').replace(/^\n+/, '').trimEnd(),
  }
  const children = help.visibleCommands(command).filter((each) => each.name() !== 'help')
  return [page, ...children.flatMap((child) => describe(child, path))]
}

/** Escapes text for a paragraph or a table cell of Markdown. */
export const escapeMarkdown = (text: string): string => text.replaceAll(/[\\<|*_[]/g, '\\$&')

/** Formats a table whose first column is code. The other cells are plain text. */
export function markdownTable(
  titles: readonly string[],
  rows: readonly (readonly string[])[],
): string {
  const body = rows.map(([code = '', ...cells]) => [
    `\`${code.replaceAll('|', '\\|')}\``,
    ...cells.map(escapeMarkdown),
  ])
  return [titles, titles.map(() => '---'), ...body]
    .map((cells) => `| ${cells.join(' | ')} |`)
    .join('\n')
}

/** A flag that this many commands share, with the same help, is described only once. */
const minCommandsOfCommonOption = 5

const longNameOf = ([flags]: CommandPage['terms'][number]): string =>
  /--\S+/.exec(flags)?.[0] ?? flags

/** Returns the uses of each common option. Of a flag with several meanings, only the most frequent is common. */
function findCommonOptions(pages: readonly CommandPage[]): CommandPage['terms'][] {
  const usesByName = Map.groupBy(
    pages.flatMap(({ terms }) => terms),
    longNameOf,
  )
  return [...usesByName.values()]
    .map((uses) => [...Map.groupBy(uses, (term) => term.join()).values()])
    .flatMap((meanings) => meanings.toSorted((a, b) => b.length - a.length).slice(0, 1))
    .filter(({ length }) => length >= minCommandsOfCommonOption)
}

const optionTable = (terms: CommandPage['terms']): string =>
  terms.length > 0 ? markdownTable(['Option', 'Description'], terms) : ''

/** Returns a line such as "Aliases: `ls`, `list`", or nothing without items. */
const codeList = (title: string, items: readonly string[]): string =>
  items.length > 0 ? `${title}: \`${items.join('`, `')}\`` : ''

/** Returns the reference of a program. */
export function commandReference(name: ProgramName): string {
  const pages = pagesOf(name)
  const contents = pages
    .filter(({ path }) => path.split(' ').length === 2)
    .map(({ path }) => `[${path.split(' ')[1]}](#${path.replace(' ', '-')})`)
  const common = findCommonOptions(pages)
  const commonTerms = new Set(common.flat())
  const blocks = pages.flatMap(({ path, usage, description, aliases, terms, notes }) => [
    `${'#'.repeat(path.split(' ').length)} ${path}`,
    escapeMarkdown(description),
    path === name ? `Commands: ${contents.join(', ')}` : '',
    `\`${usage}\``,
    codeList('Aliases', aliases),
    optionTable(terms.filter((term) => !commonTerms.has(term))),
    codeList(
      '[Common options](#common-options)',
      terms.filter((term) => commonTerms.has(term)).map(longNameOf),
    ),
    notes && `\`\`\`text\n${notes}\n\`\`\``,
  ])
  if (common.length > 0) {
    blocks.push('## Common options', optionTable(common.flatMap((same) => same.slice(0, 1))))
  }
  return blocks.filter((block) => block !== '').join('\n\n')
}

/** Escapes text for roff: backslashes, hyphens, apostrophes, non-ASCII and dots that start a line. */
const roff = (text: string): string =>
  text
    .replaceAll('\\', '\\e')
    .replaceAll('-', '\\-')
    .replaceAll("'", '\\(aq')
    .replaceAll(/[^\n -~]/gu, (character) => {
      const code = (character.codePointAt(0) ?? 0).toString(16).toUpperCase()
      return `\\[u${code.padStart(4, '0')}]`
    })
    .replaceAll(/^\./gm, '\\&.')

const manFooters: Readonly<Record<ProgramName, string>> = {
  meshd: `.SH FILES
.TP
.I /etc/meshd/config.yaml
The settings of this node. Every flag of "meshd up" is a key.
.TP
.I /var/lib/meshd
The keys of this node and the cluster state.
.TP
.I /run/meshd.sock
The Docker Engine API of the cluster.
.SH SEE ALSO
.BR meshctl (1),
.BR docker (1)`,
  meshctl: `.SH EXIT STATUS
0 done or converged, 1 error, 2 usage, 3 not found, 4 conflict, 5 unreachable or no quorum,
6 timed out, 7 rolled back.
.SH SEE ALSO
.BR meshd (8),
.BR docker (1)`,
}

/** Returns the man page of a program, in the format of man(7). */
export function manPage(name: ProgramName, version: string): string {
  const lines = pagesOf(name).flatMap(({ path, usage, description, aliases, terms, notes }) => {
    const details = [
      ...terms.map(([term, text]) => `.TP\n\\fB${roff(term)}\\fR\n${roff(text)}`),
      ...(notes === '' ? [] : [`.PP\n.nf\n${roff(notes)}\n.fi`]),
    ]
    if (path === name) {
      const head = ['.SH NAME', `${name} \\- ${roff(description)}`, '.SH SYNOPSIS', roff(usage)]
      return [...head, '.SH OPTIONS', ...details, '.SH COMMANDS']
    }
    const aliasLines = aliases.length > 0 ? [`.PP\nAliases: ${roff(aliases.join(', '))}`] : []
    return [`.SS ${roff(usage)}`, roff(description), ...aliasLines, ...details]
  })
  const title = `.TH ${name.toUpperCase()} ${manSections[name]} "" "meshd ${version}"`
  return [title, '.nh', '.ad l', ...lines, manFooters[name], ''].join('\n')
}
