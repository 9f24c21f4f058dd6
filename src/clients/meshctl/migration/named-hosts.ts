// Finds the hosts and ports that variables, arguments and files name. It is pure.

/** Variables whose value is no host, although it often equals a service's name. */
const hostlessVariable = /(?:USER|USERNAME|PASS|PASSWORD|_DRIVER|_TYPE)$/i

/** Variables that are named after nginx's directives for an upstream, such as `proxy_pass`. */
const upstreamVariable = /(?:PROXY|CGI|WSGI|GRPC|MEMCACHED|UPSTREAM)_?PASS$/i

/** A URL, or a host with a port. It is an address whatever its variable is called. */
const addressValue = /^(?:[\w+]+:\/\/|[\w.-]+:\d{1,5}(?:\/|$))/

/** The parts of a text that hold no host. */
const hostlessParts = [
  /^[ \t]*[#;].*$/gm, // A comment
  /(?<=:\/\/)[^\s/@]*@/g, // The user of a URL
  /(?<![\w+])[\w+]+:\/\//g, // The scheme of a URL
  /(?<!\/)\/[\w.-]+(?![\w.-]|:\d)/g, // A segment of a path
]

/** Lists the words of a text that could be host names, in lower case. */
export function hostsInText(text: string): string[] {
  const rest = hostlessParts.reduce((left, part) => left.replace(part, ' '), text)
  // A word before `=` is the name of a setting.
  const words = rest.toLowerCase().match(/\w[\w.-]*=?/g) ?? []
  return words.filter((it) => !it.endsWith('=')).map((it) => it.replace(/^tasks\.|\.$/g, ''))
}

/** Lists the variables and arguments in which a process may name a host. */
export function textsOfProcess(
  env: readonly string[],
  args: readonly string[],
): { where: string; text: string }[] {
  const variables = env.flatMap((entry) => {
    const [name = '', ...value] = entry.split('=')
    const text = value.join('=')
    const isAddress = upstreamVariable.test(name) || addressValue.test(text)
    return hostlessVariable.test(name) && !isAddress ? [] : { where: `variable ${name}`, text }
  })
  return [...variables, { where: 'its arguments', text: args.join('\n') }]
}

/** Writes the default port into each HTTP URL that has no port. */
const withDefaultPorts = (text: string): string =>
  text.replaceAll(/\bhttp(s?):\/\/[\w.-]+(?![\w.:@-])/g, (url, tls) => `${url}:${tls ? 443 : 80}`)

/** Lists the ports that follow any of `names` in the texts. */
export function portsInTexts(texts: readonly string[], names: readonly string[]): number[] {
  const ports = texts
    .flatMap((text) => [
      ...withDefaultPorts(text).matchAll(/(?<![\w.-])(?:tasks\.)?([\w.-]+):(\d{1,5})(?![\w.])/g),
    ])
    .flatMap(([, name = '', port]) => (names.includes(name) ? Number(port) : []))
  return [...new Set(ports)]
}
