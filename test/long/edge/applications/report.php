<?php
// Reports a request as PHP sees it. `servers.ts` describes the format and the values of X-Reply.
$reply = $_SERVER['HTTP_X_REPLY'] ?? '';
$body = file_get_contents('php://input');
header('Content-Type: text/plain');
if ($reply === 'names') {
    header('ETag: "1"');
    header('x-lower_case: 1');
    setcookie('a', '1');
    setcookie('b', '2');
}
if ($reply === 'reason') header('HTTP/1.1 404 No Such Page');
if ($reply === 'redirect') header('Location: /elsewhere');
if ($reply === 'empty') http_response_code(204);
if ($reply === 'not modified') http_response_code(304);
echo "method {$_SERVER['REQUEST_METHOD']}\ntarget {$_SERVER['REQUEST_URI']}\n";
if ($reply === 'stream') flush();
echo 'body ', strlen($body), ' ', sha1($body), "\n";
foreach (getallheaders() as $name => $value) echo "$name: $value\n";
if ($reply === 'large') echo str_repeat('x', 200000), "\n";
