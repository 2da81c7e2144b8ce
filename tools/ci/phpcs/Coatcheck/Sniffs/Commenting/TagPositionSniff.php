<?php

declare(strict_types=1);

namespace Coatcheck\Sniffs\Commenting;

use PHP_CodeSniffer\Files\File;
use PHP_CodeSniffer\Sniffs\Sniff;

/** Rejects docblock tags in mid-line, which IDEs and static analyzers treat as plain text. */
final class TagPositionSniff implements Sniff
{
    public function register(): array
    {
        return [T_DOC_COMMENT_STRING];
    }

    public function process(File $phpcsFile, $stackPtr): void
    {
        $text = $phpcsFile->getTokens()[$stackPtr]['content'];
        if (preg_match('/(?:^|\s)(@(?:param|return|throws|var|internal|template))\b/', $text, $match) === 1) {
            $phpcsFile->addError('The %s tag must start its own line', $stackPtr, 'MidLine', [$match[1]]);
        }
    }
}
