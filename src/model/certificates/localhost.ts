/** Whether a host name is `localhost` or below it. No CA issues a certificate for such a name (RFC 6761 §6.3). */
export const isLocalhostName = (name: string): boolean => /(?:^|\.)localhost$/.test(name)
