<?php
// with_doctrine.php migrate FILE, or update [SETTING]
//
// update applies the difference to a model with one table. SETTING is a line of Symfony's configuration.
declare(strict_types=1);

require '/usr/share/php/Doctrine/DBAL/autoload.php';

$db = Doctrine\DBAL\DriverManager::getConnection([
    'driver' => 'pdo_pgsql', 'host' => getenv('PGHOST'), 'user' => getenv('PGUSER'), 'dbname' => getenv('PGDATABASE'),
]);
if ($argv[1] === 'migrate') {
    // Doctrine Migrations runs the text of addSql() with this call.
    $sql = trim(file_get_contents($argv[2]));
    foreach (str_starts_with($sql, 'DO') ? [$sql] : explode("\n", $sql) as $statement) {
        $db->executeQuery($statement);
    }
    exit;
}

if (isset($argv[2])) {
    $pattern = explode('schema_filter: ', $argv[2])[1];
    $db->getConfiguration()->setSchemaAssetsFilter(
        fn ($asset) => preg_match($pattern, is_string($asset) ? $asset : $asset->getName()));
}
$manager = $db->createSchemaManager();
$model = new Doctrine\DBAL\Schema\Schema([], [], $manager->createSchemaConfig());
$model->createTable('book')->addColumn('id', 'integer');
$manager->migrateSchema($model);
