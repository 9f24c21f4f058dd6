// The completion scripts, and the two commands that print and serve them. On each Tab, a script runs `PROGRAM
// __complete -- WORD…`, which prints one `VALUE<tab>DESCRIPTION` per line, or the single line `:files`. If
// the daemon is unreachable, it prints no names and no error.

import { Argument, type Command } from 'commander'
import { findCandidates, type NameLister } from './candidates.ts'

/**
 * For each shell, a function that returns the completion script for the program with the given
 * name.
 */
export const completionScripts = {
  bash: (name: string) => `# bash completion for ${name}
_${name}() {
  local line=\${COMP_LINE:0:COMP_POINT} words value rest
  # COMP_WORDS is also split at = and :, so the line is split again.
  read -ra words <<<"$line"
  [[ $line == *' ' ]] && words+=('')
  # The bash 3.2 of macOS has no negative index, and no compopt.
  local word=\${words[\${#words[@]}-1]}
  # The part of the word that bash keeps.
  local kept=\${word%"$2"}
  COMPREPLY=()
  while IFS=$'\\t' read -r value rest; do
    if [[ $value == :files ]]; then compopt -o default 2>/dev/null; else COMPREPLY+=("\${value#"$kept"}"); fi
  done < <("\${1/#\\~/$HOME}" __complete -- "\${words[@]:1}" 2>/dev/null)
}
complete -F _${name} ${name}
`,
  zsh: (name: string) => `#compdef ${name}
_${name}() {
  local -a lines
  lines=(\${(f)"$(\${~words[1]} __complete -- "\${(@Q)words[2,CURRENT-1]}" "$PREFIX" 2>/dev/null)"})
  if [[ $lines[1] == :files ]]; then
    compset -P '--*='
    _files
  else
    lines=(\${\${\${lines//:/\\\\:}/$'\\t'/:}%:})
    _describe ${name} lines
  fi
}
# The file is either loaded from fpath as the function, or sourced.
if [[ $funcstack[1] == _${name} ]]; then _${name} "$@"; else compdef _${name} ${name}; fi
`,
  fish: (name: string) => `# fish completion for ${name}
function __${name}_complete
    set -l words (commandline -opc)
    set -l word (commandline -ct)
    set -l lines ($words[1] __complete -- $words[2..] "$word" 2>/dev/null)
    if test "$lines[1]" = :files
        __fish_complete_path (string replace -r -- '^--[^=]*=' '' "$word")
    else
        string join -- \\n $lines
    end
end
complete -c ${name} -f -a '(__${name}_complete)'
`,
} as const

/** Adds `completion SHELL` and the hidden `__complete` to a program. Both print through `write`. */
export function addCompletion(
  program: Command,
  write: (text: string) => void,
  listNames: NameLister = () => Promise.resolve([]),
): void {
  const name = program.name()
  program
    .command('completion')
    .description('Print the completion script for a shell')
    .addArgument(new Argument('<shell>').choices(Object.keys(completionScripts)))
    .addHelpText(
      'after',
      `
The Debian package installs these scripts. Otherwise add one line to the shell's
start-up file:
  source <(${name} completion bash)
  source <(${name} completion zsh)
  ${name} completion fish | source`,
    )
    .action((shell: keyof typeof completionScripts) => write(completionScripts[shell](name)))
  program.command('__complete [words...]', { hidden: true }).action(async (words: string[]) => {
    const candidates = await findCandidates(program, words, listNames)
    if (candidates === 'files') return write(':files\n')
    write(candidates.map(({ value, description }) => `${value}\t${description}\n`).join(''))
  })
}
